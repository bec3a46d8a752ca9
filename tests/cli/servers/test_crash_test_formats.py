"""The formats of the `--input` files of `crash-test`."""

import json
import re
from random import Random
from types import SimpleNamespace

import click
import pytest

from blumfeld.cli.servers.crash_test_formats import parse_records
from blumfeld.cli.servers.crash_test_setup import InputLine, encode_inputs
from blumfeld.client import record_json
from blumfeld.client.producing import Message
from blumfeld.schemas.registry_client import RegisteredSchema, RegistryClient, RegistryError
from blumfeld.schemas.serde import Serde

POSITION = '"topic": "t", "partition": 1, "offset": 7'
FRAME = b"\0\0\0\0\1"


class Registry(RegistryClient):
    """A registry that answers for the subject `t-<part>` with an Avro schema, and for others with an error."""

    def __init__(self, part="", schema="", status=404):
        super().__init__("http://127.0.0.1")
        self.subject, self.text, self.status = f"t-{part}", schema, status

    def version(self, subject):
        if subject != self.subject:
            raise RegistryError("the request failed", self.status, self.status * 100 + 1)
        return RegisteredSchema(self.text, id=1)


def read(content, registry=None):
    records = parse_records("f", content if isinstance(content, bytes) else content.encode())
    broker = SimpleNamespace(serde=registry and Serde(registry), content_of=lambda *_: None)
    return [item.message for item in encode_inputs([InputLine("t", record) for record in records], broker)]


@pytest.mark.parametrize(
    "text",
    [
        '{"total": 4.20, "long": 987654321098765.4321, "huge": 1e400}',
        '{"sensor": "a", "value": 21.50, "timestamp": 5}',
        '{"key": "a", "name": "é"}',
        '{"schema": null, "payload": {"id": 1}}',
        *("{}", '"text"', "1.10", "false"),
    ],
)
def test_a_plain_value_is_sent_as_written(text):
    assert read(f"{text}\n{text}") == read(f"[{text}, {text}]") == [Message(value=text.encode())] * 2


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ('{"key": 1, "value": 4.20}', Message(key=b"1", value=b"4.20")),
        (
            '{"value": "", "headers": {"a": 1.10, "b": true}}',
            Message(value=b"", headers=(("a", b"1.10"), ("b", b"true"))),
        ),
        ("[[1, 2]]", Message(value=b"[1, 2]")),
        ('{\r\n  "a": "b  c"\r\n}', Message(value=b'{"a": "b  c"}')),
        (
            f'{{{POSITION}, "payload": null, "headers": {{"a": ["1", null]}}}}',
            Message(value=None, partition=1, headers=(("a", b"1"), ("a", None))),
        ),
    ],
)
def test_a_document_becomes_a_record(text, expected):
    assert read(text) == [expected]


@pytest.mark.parametrize(
    "line",
    [
        '{"value": {"long": 987654321098765.4321}}',
        '{"value": "on", "timestamp": 5}',
        '{"value": null, "key": [1], "headers": []}',
        '{"value_base64": "/w==", "headers": {"a": null}}',
        '{"value": [1], "headers": {"a": "2"}, "header_list": [{"name": "a"}, {"name": "a", "value": "2"}]}',
    ],
)
def test_a_line_of_produce_keeps_its_meaning(line):
    assert read(f"\ufeff{line}\r\n\n" * 2) == [record_json.from_fields(record_json.parse_line(line.encode()))] * 2


@pytest.mark.parametrize(
    ("content", "reason"),
    [
        ('{"key": "a", "value": "b", "haeders": {}}', "unknown field 'haeders'"),
        ('{"key": "a", "vlaue": "b"}', "unknown field 'vlaue'"),
        ('{"kye": "a", "value": {}}', "unknown field 'kye'"),
        ('{"key": "a", "payload": "b"}', "could be a plain value"),
        ('{"key": "a"}', "without a `value` field"),
        ('{"value": 21.5, "timestamp": 5}', "could be 21.5 or the whole object"),
        ('{"value": "a"}\n{"id": 1}', "f:2 is a plain value, but f:1 is a record"),
        ('[1, {"value": "a"}]', "f:1 (record 1) is a plain value, but f:1 (record 2) is a record"),
        ("[1]\n[2]", "one value or a list of inputs"),
        ("[\n1,\nnull]", "f:3: null could be a tombstone"),
        ("1\n2024-11-30", "f:2: invalid JSON"),
        ("[1,,2]", "invalid JSON"),
        ("[ ]", "has no records"),
        ('{"value": "a", "value": "b"}', "duplicate field"),
        ('{"value": "a", "headers": ["a=1", "b=2"]}', "cannot read `headers`"),
        ('{"value": "a", "headers": {"b": {}}}', "the header 'b'"),
        ('{"value": {}, "value_schema_id": 1}', "pass --registry"),
        (f'{{{POSITION}, "timestamp": 5, "value_size": 3}}', "`value_size` in place of its data"),
        (f'{{{POSITION}, "payload": null, "payload_error": ""}}', "`payload_error` in place of its data"),
        (b'1\n"\xe9"', "f:2: the line is not valid UTF-8"),
        ('{"a": 1}'.encode("utf-16-le"), "save it as UTF-8"),
        pytest.param("1\n" * 1001, "more than 1000 records", id="long"),
        pytest.param("[" * 1_000_000, "nested too deeply", id="deep"),
    ],
)
def test_an_unclear_file_is_refused_without_advice_for_other_commands(content, reason):
    with pytest.raises((ValueError, click.BadParameter), match=re.escape(reason)) as caught:
        read(content)
    assert set(re.findall(r"--[a-z-]+", str(caught.value))) <= {"--registry", "--seed"}


def test_the_limit_counts_records_and_not_lines():
    assert len(read(json.dumps([{"id": 1}] * 1000, indent=2))) == 1000


@pytest.mark.parametrize(
    ("part", "schema", "text", "key", "value"),
    [
        ("key", '"long"', '{"key": 1, "value": 2}', FRAME + b"\2", b"2"),
        ("value", '"long"', '{"key": 1, "value": 2}', b"1", FRAME + b"\4"),
        ("value", '"long"', '{"value": 2}', None, FRAME + b"\4"),
        ("value", '"string"', '"a"', None, FRAME + b"\2a"),
        ("value", '{"type": "map", "values": "int"}', '{"a": 2}', None, FRAME + b"\2\2a\4\0"),
    ],
)
def test_a_schema_encodes_the_value_and_not_its_text(part, schema, text, key, value):
    assert read(text, Registry(part, schema)) == [Message(key=key, value=value)]


def test_a_registry_error_advises_no_option_of_produce():
    with pytest.raises(click.ClickException, match=r"schemas of the topic t: the request failed$"):
        read("1", Registry(status=500))


def export(tool, key, value, headers):
    fields = {"topic": "t", "partition": 1, "offset": 7, "key": key}
    if tool == "kcat":
        flat = [item for header in headers for item in header]
        return fields | {"tstype": "create", "ts": 5, "broker": 1, "headers": flat, "payload": value}
    fields |= {"timestamp": 5, "value": value}
    if tool == "rpk":
        fields["headers"] = [{"key": name, "value": text} for name, text in headers]
        return {name: item for name, item in fields.items() if item}
    return fields | {"header_list": [{"name": name, "value": text} for name, text in headers]}


@pytest.mark.quick_sample(one_in=3)
@pytest.mark.parametrize("tool", ["blumfeld", "kcat", "rpk"])
def test_records_survive_every_layout_and_encoding(tool):
    random = Random(0)

    def text():
        return "".join(random.choices('a1 ,[]{}"\\\n\0é\u2028\ufeff😀', k=random.randint(1, 6)))

    for _ in range(100):
        documents, expected = [], []
        for _ in range(random.randint(1, 4)):
            key, value = random.choice([None, text()]), random.choice([None, text()])
            headers = [(random.choice("ab"), text()) for _ in range(random.randrange(3))]
            documents.append(export(tool, key, value, headers))
            expected.append(record_json.from_fields(export("blumfeld", key, value, headers)))
        dumps = json.JSONEncoder(indent=random.choice([None, 2]), ensure_ascii=random.random() < 0.5).encode
        separator = random.choice(["", "\n", "\r\n\r\n"])
        content = random.choice([dumps(documents), separator.join(map(dumps, documents))])
        data = content.encode(random.choice(["utf-8", "utf-8-sig", "utf-16", "utf-32"]))
        assert read(data) == expected, data
