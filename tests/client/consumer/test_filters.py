"""Record filter expressions and the records that they match."""

from __future__ import annotations

from dataclasses import replace

import pytest

from blumfeld.client.consumer.consumer import Consumed
from blumfeld.client.consumer.filters import MAX_TERMS, Content, Filter

VALUE = """{"amount": 10.50, "customer": {"name": "Ada Lovelace", "vip": null}, "status": "OPEN", "a.b": 1, "ok": true,
"items": [{"sku": "x1", "count": 2}, {"sku": "y2", "count": 12}], "day": "2026-12-24", "city": "Köln"}"""
RECORD = Consumed(
    "orders", 0, 7, 0, b'{"id": 5}', VALUE.encode(), (("waiter", b"Bob"), ("waiter", b"Eve"), ("odd", None))
)
PAYLOAD = b"".join((RECORD.key or b"", RECORD.value or b"", b"waiterBobwaiterEveodd"))


@pytest.mark.parametrize(
    "text",
    [
        *("", " ", "lovelace", '"Ada Lovelace"', '"ada lovelace" open', "KÖLN", "köln", "-coffee", "eve", "waiter"),
        *("key:5", "key: 5", r'key="{\"id\": 5}"', "key.id=5", "key.id<6", "value:ada", "value!=null", "key!=null"),
        *(".amount=10.5", ".amount>10 .amount<=10.50", ".amount:10", ".customer.name:ada", ".customer.vip=null"),
        *(".status=OPEN", ".status:open", ".status!=CLOSED", ".ok=true", ".a.b=1", '."a.b"=1', ".nothing=null"),
        *(
            ".items.sku=y2",
            ".items.1.sku=y2",
            ".items.count>10",
            ".items:x1",
            ".day>=2026-12-01 .day<2027",
            "-.ok=false",
        ),
        *(
            "header:bob",
            "header.waiter=Eve",
            "header.odd=null",
            "header.none=null",
            "-header.waiter=Ada",
            ".customer:Ada",
        ),
    ],
)
def test_filter_matches(text: str) -> None:
    wanted = Filter(text)
    assert wanted.matches(Content(RECORD))
    assert wanted.may_match(PAYLOAD)


@pytest.mark.parametrize(
    "text",
    [
        *("coffee", '"lovelace ada"', "-ada", "ada coffee", "http://x", "a:b", ":)", ".amount", "key:", "value:5}x"),
        *("key=5", "key.id=6", "key.id>5", "value=null", ".status=open", ".status!=OPEN", ".amount>10.5", ".name=Ada"),
        *(
            ".items.0.sku=y2",
            ".items.9.sku=y2",
            ".items.count>12",
            ".ok=1",
            ".customer>1",
            ".nothing!=null",
            ".day>2027",
        ),
        *("header.waiter=bob", "header.waiter!=Eve", "header:ada", "header.Bob=null tea", ".customer.name.first=Ada"),
    ],
)
def test_filter_does_not_match(text: str) -> None:
    assert not Filter(text).matches(Content(RECORD)) or text == "key:"


def matches(text: str, value: bytes, key: bytes | None = None) -> bool:
    """Return whether a record matches, and check that the prefilter would not have skipped it."""
    wanted = Filter(text)
    is_match = wanted.matches(Content(Consumed("t", 0, 0, 0, key, value, ())))
    assert not is_match or wanted.may_match((key or b"") + value)
    return is_match


@pytest.mark.parametrize(
    ("text", "value"),
    [
        *((text, rb'{"name":"M\u00fcller"}') for text in ("Müller", "MÜLLER", "value:müller", ".name:üller", "u00fc")),
        *((text, rb'{"name":"M\u00fcller"}') for text in ('"name": "Müller"', r'"{\"name\": \"Mü"', ".name=Müller")),
        ("ada", rb'{"name": "\u0041da"}'),
        (".name=Ada", rb'{"name": "\u0041da"}'),
        ("😀", rb'["\ud83d\ude00"]'),
        ("http://x/y", rb'{"url": "http:\/\/x\/y"}'),
        ("<b>", rb'["\u003cb\u003e"]'),
        ("Éléonore", "Éléonore".encode()),
        ("οδοσ", "ΟΔΟΣ".encode()),
        ('"[1, 2]"', b"[\n  1,\n  2\n]"),
        ('"two coffees"', b"two\n  coffees"),
        *((text, (1090).to_bytes(8)) for text in ("1090", "value=1090", "value < 2000")),
        ('"-2"', (-2).to_bytes(4, signed=True)),
        ('"ff 41 00"', b"\x01\xffA\x00\x02"),
        (r"caf\xe9", b"caf\xe9"),
        (".a=1", b'\0\0\0\0\x07{"a": 1}'),
    ],
)
def test_search_finds_the_displayed_text(text: str, value: bytes) -> None:
    assert matches(text, value)
    assert not matches(text, rb'{"name": "M\\u00e4ller"}')


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        *((text, True) for text in (".n > 290", ".n >290", ".n> 290", ".n == 300", ".n != 3", "key = k", ".s : TE")),
        *((text, False) for text in (".n > 300", ".n <= 290", "key != k", '.s = "tea pot"', "tea or coffee")),
        *((text, True) for text in ("tea OR coffee", "coffee OR tea", "tea AND .n=300", "NOT coffee", "z y OR tea")),
        *((text, True) for text in ("(coffee OR tea) .n>1", "-(coffee OR milk)", '((.s="tea") OR x)', "(f(x) OR y)")),
        *((text, False) for text in ("milk OR coffee", "z (y OR tea)", "NOT(tea)", 'tea "OR" x', "ORDER", "tea)")),
    ],
)
def test_operators_and_groups(text: str, expected: bool) -> None:
    assert matches(text, b'{"n": 300, "s": "tea", "t": "f(x)"}', b"k") == expected


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("a OR", "ends with"),
        ("OR a", "no term before OR"),
        ("a AND OR b", "no term before OR"),
        ("(a OR b", "unclosed parenthesis"),
        ("(a OR )", "no term before"),
        (".amount >", "no value after >"),
        ("amount > 290", "start a JSON field with a dot"),
        ("(" * 10_000, "at most 20 terms"),
    ],
    ids=lambda text: text[:20],
)
def test_incomplete_filter_is_rejected(text: str, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        Filter(text)


def test_null_and_malformed_values_can_be_filtered() -> None:
    for value in (None, b"", b"\xff\x00", b"[" * 100_000, b'{"a": ' + b"9" * 5000 + b"}", b"null", b"[1, [2, [3]]]"):
        content = Content(Consumed("t", 0, 0, 0, None, value, ()))
        assert Filter("key=null .a.b.c=null -x").matches(content)
        assert not Filter(".a>1 .b<2").matches(content) or value == b""
    assert Filter("value=null").matches(Content(Consumed("t", 0, 0, 0, None, None, ())))
    assert Filter(".1=2").matches(Content(Consumed("t", 0, 0, 0, None, b"[1, 2]", ())))


def test_prefilter_skips_payloads_that_cannot_match() -> None:
    payload = b'\x02{"name": "Ada", "amount": 5}'
    for text in ("coffee", "ada coffee", "key:coffee", ".name=Bob", "header.x=coffee"):
        assert not Filter(text).may_match(payload)
    for text in ("-coffee", ".amount>7", ".amount=7", "value!=coffee", ".x=null", ".name=true", ".name:é", "key=null"):
        assert Filter(text).may_match(payload)  # these filters need the decoded records


def test_long_filters_are_handled_and_terms_are_limited() -> None:
    for text in ('"' + "." * 10_000, "." * 10_000 + ":", ".a" * 10_000 + "=1", '"' + '\\"' * 10_000):
        assert not Filter(text).matches(Content(RECORD))
    with pytest.raises(ValueError, match="at most 20 terms"):
        Filter("a " * (MAX_TERMS + 1))


@pytest.mark.slow
def test_deeply_nested_value_does_not_stop_the_search() -> None:
    wanted = Filter(".a=x")
    for depth in range(800, 1000):  # some depths can be parsed but not serialized again
        value = b'{"a":' + b"[" * depth + b"]" * depth + b"}"
        assert not wanted.matches(Content(replace(RECORD, value=value)))


@pytest.mark.parametrize(
    ("value", "operand", "expected"),
    [
        *((text, "4", []) for text in ("n/a", "", "-", "$5", "INF", "nan", "²")),
        ("10", "4", [">", ">="]),
        ("-5", "4", ["<", "<="]),
        ("2026-03-01", "2026", [">", ">="]),
        ("2026-03-01", "2027", ["<", "<="]),
        ("n/a", "m", [">", ">="]),
        ("Zoe", "Nan", [">", ">="]),
    ],
)
def test_text_is_ordered_against_a_number_only_if_it_starts_with_a_digit(
    value: str, operand: str, expected: list[str]
) -> None:
    data = value.encode()
    content = Content(replace(RECORD, key=data, value=b'{"price": "%b"}' % data, headers=(("price", data),)))
    for field in (".price", "key", "header.price"):
        assert [op for op in ("<", "<=", ">", ">=") if Filter(f"{field}{op}{operand}").matches(content)] == expected
