"""Tests the warnings about filters in the syntax of jq, JSONPath or SQL, and where their advice leads."""

from __future__ import annotations

import json
import re
from itertools import permutations, product

import pytest

from blumfeld.client.consumer.consumer import Consumed
from blumfeld.client.consumer.filters import Content, Filter

VALUES = {
    "tea": {"kind": "tea", "cups": 1, "sizes": [1, 2], "hot": True, "memo": None, "items": [{"sku": "A"}]}
    | {"@at": 6, "2fa": True},
    "cocoa": {"kind": "hot cocoa", "cups": 12, "sizes": [2, 1], "hot": False, "memo": "mode=fast", "form[0]": "=1"},
    "mate": {"kind": "O'Mate", "cups": 5, "memo": "True", "a b": 1, "items": [{"sku": "B"}, {"sku": "A"}]},
}
RECORDS = [
    Consumed("t", 0, 0, 0, key.encode(), json.dumps(value).encode(), (("drink", key.encode()),))
    for key, value in VALUES.items()
]


def keys_found(text):
    return " ".join(record.key.decode() for record in RECORDS if Filter(text).matches(Content(record)))


def replacement(warning):
    return re.search(r"\. Write (.*?) instead", warning)[1]


def literal_spelling(warning):
    found = re.search(r"To keep the present meaning, write (.*)\.$", warning)
    return found and found[1]


TRANSLATED = {
    ".sizes[0]=1": "tea",
    ".sizes[0]!=1": "cocoa mate",
    '.items[0].sku == "A"': "tea",
    ".items[].sku=A": "tea mate",
    "$.items[*].sku=='B'": "mate",
    "$['a b']=1": "mate",
    '.["a b"]=1': "mate",
    "@.cups>10": "cocoa",
    ".items?.sku=B": "mate",
    "items?.sku=B": "mate",
    ".items[]?.sku?==B": "mate",
    '.kind=="hot cocoa"': "cocoa",
    ".kind!==tea": "cocoa mate",
    ".kind = 'hot cocoa'": "cocoa",
    ".kind='O''Mate'": "mate",
    r".kind='O\'Mate'": "mate",
    "@at>5": "tea",
    "2fa=True": "tea",
    ".kind=“tea”": "tea",
    ".kind:'hot c'": "cocoa",
    "key='tea'": "tea",
    "KEY=tea": "tea",
    "headers.drink=mate": "mate",
    'header["drink"]=mate': "mate",
    "kind <> tea": "cocoa mate",
    "\"kind\"='tea'": "tea",
    "items.sku=B": "mate",
    "cups >10": "cocoa",
    ".cups=>5": "cocoa mate",
    ".cups:>5": "cocoa",
    ".memo IS NULL": "tea",
    "memo is not null": "cocoa mate",
    "value IS NOT NULL": "tea cocoa mate",
    ".hot IS TRUE": "tea",
    ".hot=True": "tea",
    ".hot == FALSE": "cocoa",
    ".memo!=None": "cocoa mate",
    "'hot cocoa'": "cocoa",
}
EXPLAINED = [
    *(".sizes[-1]=1", ".sizes[0:1]=1", ".items[?(@.sku=='A')]", ".items.*.sku=A", "$..sku=A", "..sku=A", ".items[]"),
    *(".hot", "(.hot)", "!.hot", "! .hot=true", "!(.hot=true)", "10<.cups", ".cups>.size", ".kind==<b>", ".kind eq 5"),
    *(".cups=1&&.hot=true", '.kind="tea"||.cups=1', ".cups=1, .hot=true", ".cups=1 & .hot=true", ".cups=1;"),
    *(".kind IN ('tea','x')", "kind IN (tea)", "cups not in (1, 2)", "cups in [1, 2]", ".kind=(tea OR x)"),
    *("cups BETWEEN 1 AND 5", "kind LIKE '%te%'", "kind not like 'te%'", 'kind contains "te"', "kind eq 'tea'"),
    *(".kind=te*", ".kind:*ea", ".kind=%te%", ".kind=~te", ".kind !~ te", ".kind~=te", ".kind ~ te"),
    *('select(.kind=="tea")', 'has("memo")', ".sizes|length>1", '.kind | test("t")', "lower(kind)='tea'", ".cups%2=0"),
    *("(.cups=1)or(.cups=5)", "(.cups=1)AND(.hot=true)", ".kind='tea'and", ".sizes=['a','b']", ".cups=1&hot=true"),
    *(".sizes.-1=1", ".hot=true|not", ".hot=true| not", ".hot=true|foo", ".kind=tea|length", '.kind=tea|test("t")'),
    *("WHERE .kind=tea", "where .kind=tea", ".kind=tea LIMIT 5", "data->>'kind'='tea'"),
]
ORDINARY = [
    *("", "tea", "hot cocoa", "not found", "file not found", "or", "and more", "rock & roll", "a | b", "hello, world"),
    *("user:42", "ERROR: x", "http://x/y?a=1&b=2", "ada@example.com", "@ada", "$5", "$.50", ".5", "...", "./run", ":)"),
    *("<b>", "hello <b>", "List<String>", "a->b", "main()", "f(x)", "Order.bill(Order.java:12)", "[ERROR]", "YQ=="),
    *("O'Brien", "'tis", "True", "NULL", "logged in (3 times)", "looks like rain", "where is it", "PID|||1", "wow!"),
    *('"name": "Müller"', '{"id":5}', '"kind=tea"', '"tea or coffee"', 'tea "or" coffee', "\"'tea'\"", '".hot"'),
    *(".sizes.0=1", ".items.0.sku=A", '.kind == "tea"', ".cups >= 5", ".cups>-1", ".hot=true", ".memo!=null", ".memo:"),
    *('."form[0]"="=1"', '.memo="True"', ".hot:True", ".state=NONE", ".op=and", ".country=OR", ".name=O'Brien"),
    *(".@timestamp>2026", "._id.$oid=5", ".a-b=1", ".größe=1", ".sig=YQ==", ".url=http://x/?a=1&b=2", ".html=<b>"),
    *(".ext=.pdf", ".path=~/docs", ".rate=10%", ".cron=*", ".host=*.example.com", ".phone=(555)123", ".sizes=[1,2]"),
    *(".memo:mode=fast", ".memo:Hello,", ".memo:=", ".memo:(a", ".memo:b)", '.memo=""', '.at>"2026-03-01 08:30"'),
    *("key:user:42", "key=a=b", "key.id=5", "value:<xml>", "value:a||b", "value=null", "value.cups=1", "header:ada"),
    *("header.retry=True", "header.accept=*/*", "header.trace-id=7", "-cancelled", "NOT .hot=true", "-(a OR b)"),
    *(".value.amount>10", ".key=k1", ".items.length>1", ".sub=auth0|5f7c", '.sizes."-1"=1', ".a.-1x=1", "args[-1]"),
    *("(tea OR coffee) .amount > 10", "(.cups=1 OR .cups=5) AND NOT (.hot=true)", ".level=ERROR not found"),
]


@pytest.mark.parametrize("text", TRANSLATED)
def test_the_advised_comparison_finds_what_was_meant_without_a_warning(text):
    (warning,) = Filter(text).warnings
    assert keys_found(replacement(warning)) == TRANSLATED[text]
    assert Filter(replacement(warning)).warnings == []


def test_every_combination_of_foreign_parts_is_corrected_in_one_step():
    fields = (".items[0].sku", "$.items[0].sku", "items[0].sku", "$['items'][0]['sku']", '.items[0]["sku"]')
    operators = {"=": "tea", "==": "tea", " ==": "tea", "===": "tea", "<>": "cocoa mate", " <> ": "cocoa mate"}
    for field, operator, value, form in product(fields, operators, ("A", '"A"', "'A'"), ("{}", "(x OR {})", "-{} y")):
        (warning,) = Filter(form.format(field + operator + value)).warnings
        assert keys_found(replacement(warning)) == operators[operator], warning
        assert Filter(replacement(warning)).warnings == []


@pytest.mark.parametrize(
    ("text", "keywords"),
    [
        (".cups=1 or .cups=12", ["OR"]),
        ("tea And cocoa", ["AND"]),
        (".cups>0 && .hot=true || .cups=5", ["AND", "OR"]),
        ("tea and not cocoa", ["AND", "NOT"]),
        ("tea AND not cocoa", ["NOT"]),
        ("not .hot=true", ["NOT"]),
        ("not(.hot=true) or(tea)", ["NOT", "OR"]),
        ("a or b or c", ["OR"]),
    ],
)
def test_each_other_spelling_of_a_keyword_gets_one_warning(text, keywords):
    assert [replacement(warning) for warning in Filter(text).warnings] == keywords


@pytest.mark.parametrize("text", EXPLAINED)
def test_a_construct_without_a_translation_gets_a_warning(text):
    assert Filter(text).warnings


@pytest.mark.parametrize("text", ORDINARY)
def test_an_ordinary_filter_gets_no_warning(text):
    assert Filter(text).warnings == []


def test_the_literal_spelling_keeps_the_result_and_ends_the_warning():
    texts = [text for text in (*TRANSLATED, *EXPLAINED, ".form[0]==1", "mode=fast", ".memo=True") if " " not in text]
    for text in texts:
        if literal := literal_spelling(Filter(text).warnings[-1]):
            assert Filter(literal).warnings == [], text
            assert keys_found(literal) == keys_found(text), text


@pytest.mark.parametrize(
    ("text", "reading", "keys"),
    [
        (".form[0]==1", "compares the field 'form[0]' with '=1'", "cocoa"),
        ("mode=fast", "searches for the text 'mode=fast'", "cocoa"),
        (".memo=True", "compares the field 'memo' with 'True'", "mate"),
        (".memo IS NULL", "searches for the text '.memo', 'IS', 'NULL'", ""),
        (".memo IS NOT NULL", "searches for the text '.memo', 'IS', but not 'NULL'", ""),
        ("key='a b'", 'compares the key with "\'a" and searches for the text "b\'"', ""),
    ],
)
def test_a_warning_says_how_the_filter_is_read(text, reading, keys):
    (warning,) = Filter(text).warnings
    assert warning.startswith(f"The filter {reading}. ")
    assert keys_found(text) == keys


def test_the_advice_of_a_refusal_leads_to_a_warning():
    with pytest.raises(ValueError, match="start a JSON field with a dot"):
        Filter("kind = 'tea'")
    assert replacement(*Filter(".kind = 'tea'").warnings) == '.kind="tea"'


def test_a_dot_is_not_advised_as_a_way_to_compare_the_offset():
    (warning,) = Filter("offset>1").warnings
    assert "cannot compare the record's own offset" in warning


@pytest.mark.parametrize("text", ["cups=1&hot=true", "cups=1,hot=true"])
def test_advice_does_not_lose_a_second_comparison_without_a_word(text):
    (warning,) = Filter(text).warnings
    (last_warning,) = Filter(replacement(warning)).warnings
    assert "Join comparisons with AND or OR" in last_warning


@pytest.mark.parametrize("form", ["({})and(.cups==1)", "({})or(.cups=1)", "({})&&(.cups=1)"])
@pytest.mark.parametrize("first", ['.kind=="tea"', ".kind=='tea'", ".cups==5", "memo IS NULL", "'tea'"])
def test_advice_for_the_start_of_a_word_names_the_part_to_replace(form, first):
    text = form.format(first)
    warning = Filter(text).warnings[0]
    old, new = re.search(r"\. Replace (.*) with (.*)\. Join comparisons", warning).groups()
    assert old == first
    assert Filter(new).warnings == []
    assert Filter(text.replace(old, new)).warnings


@pytest.mark.parametrize(
    ("text", "example", "keys"),
    [
        (".kind IN ('tea')", "(.kind=tea OR .kind=cocoa)", "tea"),
        (".kind NOT IN ('tea')", "NOT (.kind=tea OR .kind=cocoa)", "cocoa mate"),
        ("kind not in ('tea')", "NOT (.kind=tea OR .kind=cocoa)", "cocoa mate"),
        (".cups BETWEEN 1 AND 5", "(.cups>=1 .cups<=5)", "tea mate"),
        (".cups NOT BETWEEN 1 AND 5", "(.cups<1 OR .cups>5)", "cocoa"),
        (".name LIKE '%ada%'", "Write .name:ada", None),
        *((text, "NOT .name:ada", "tea cocoa mate") for text in (".name NOT LIKE 'a%'", ".name !~ a", ".name!=a*")),
        *((text, "NOT .paid=true", "tea cocoa mate") for text in (".a=true|not", ".a=1 | not", '.a=="b"|not')),
    ],
)
def test_the_example_is_negated_if_the_construct_is(text, example, keys):
    (warning,) = Filter(text).warnings
    assert example in warning
    if keys is not None:
        assert Filter(example).warnings == []
        assert keys_found(example) == keys


@pytest.mark.parametrize("field", [".items[-1].sku", ".items.-1.sku", "$.items[-2].sku", "items[-1].sku", "key.-1"])
@pytest.mark.parametrize("operator", ["=", "==", "!=", ":"])
def test_a_negative_index_is_said_to_be_unsupported(field, operator):
    (warning,) = Filter(f"{field}{operator}B").warnings
    assert "cannot select the last element" in warning
    assert Filter(literal_spelling(warning)).warnings == []


@pytest.mark.parametrize(
    ("rest", "advice"),
    [("|not", "Write NOT before"), ("|length", "There are no functions"), ("&&.cups=1", "Join comparisons")],
)
def test_the_rest_of_a_word_gets_the_advice_for_its_own_construct(rest, advice):
    assert f'with .kind="tea". {advice}' in Filter(f'.kind=="tea"{rest}').warnings[0]


@pytest.mark.parametrize(
    ("text", "advised"),
    [("$.kind:te", ".kind:te"), ("@.kind:te", ".kind:te"), (".kind:'te'", '.kind:"te"'), ("key:'te'", 'key:"te"')],
)
def test_a_colon_is_an_operator_after_any_marked_field(text, advised):
    assert [*map(replacement, Filter(text).warnings)] == [advised]


def test_each_of_several_constructs_gets_the_warning_that_it_gets_alone():
    for first, second in permutations(("memo IS NULL", "cups BETWEEN 1 AND 5", ".sizes[0]=1"), 2):
        assert Filter(f"{first} OR {second}").warnings == Filter(first).warnings + Filter(second).warnings
