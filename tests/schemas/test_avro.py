"""Tests of parsing, printing and comparing Avro schemas, with fastavro as the reference."""

from __future__ import annotations

import copy
import json
import random
import re
from io import BytesIO
from typing import Any

import fastavro
import pytest

from blumfeld.schemas.parsing import InvalidSchemaError, parse


def record(name: str = "R", /, **fields: Any) -> dict[str, Any]:
    """Return a record. A field is given as its type, or as a tuple of its type and its other attributes."""
    pairs = {key: value if isinstance(value, tuple) else (value, {}) for key, value in fields.items()}
    return {"type": "record", "name": name, "fields": [{"name": k, "type": v[0], **v[1]} for k, v in pairs.items()]}


def enum(*symbols: str, **attributes: Any) -> dict[str, Any]:
    return {"type": "enum", "name": "E", "symbols": list(symbols), **attributes}


def avro(schema: Any, references: dict[str, Any] | None = None, *, normalize: bool = False):
    texts = {name: json.dumps(item) for name, item in (references or {}).items()}
    return parse("AVRO", json.dumps(schema), texts, normalize=normalize)


def test_canonical_text_unifies_spellings_and_keeps_attributes() -> None:
    inner = {"symbols": ["A"], "namespace": "shop", "name": "E", "type": "enum"}
    schema = {"aliases": ["shop.Old"], "z": 1, "y": 2, "doc": "é"} | record(
        "shop.Order",
        a=({"type": "string"}, {"x": 1, "aliases": ["c"], "order": "ascending", "default": "", "doc": "d"}),
        b=inner,
        c=["null", {"type": "shop.E"}, {"logicalType": "date", "type": "int"}],
    )
    expected = (
        '{"type":"record","name":"Order","namespace":"shop","doc":"é","fields":['
        '{"name":"a","type":"string","doc":"d","default":"","aliases":["c"],"x":1},'
        '{"name":"b","type":{"type":"enum","name":"E","symbols":["A"]}},'
        '{"name":"c","type":["null","E",{"type":"int","logicalType":"date"}]}],"z":1,"y":2,"aliases":["Old"]}'
    )
    assert avro(schema).text == parse("AVRO", expected).text == expected
    assert avro(schema, normalize=True).text == expected.replace('"z":1,"y":2', '"y":2,"z":1')


def test_references_stay_names_in_the_text_and_are_inlined_in_the_definition() -> None:
    references = {"a.A": record("a.A", e=enum("X", namespace="e")), "b.B": record("b.B", e=enum("X", namespace="e"))}
    schema = avro(["a.A", "b.B"], references)
    assert schema.text == '["a.A","b.B"]'
    assert fastavro.validate({"e": "X"}, fastavro.parse_schema(schema.definition))
    with pytest.raises(InvalidSchemaError, match=r"In the reference 'b\.B': The type e\.E differs"):
        avro("a.A", references | {"b.B": record("b.B", e=enum("Y", namespace="e"))})
    changed = avro(record(a="A"), {"A": record("A", added="int")})
    assert "'added'" in changed.incompatibilities(avro(record(a="A"), {"A": record("A")}))[0]


@pytest.mark.parametrize(
    ("schema", "message"),
    [
        (7, "must be a name"),
        (record(a="Missing"), "Unknown type \"Missing\" in field 'a' of R"),
        (record("1R"), 'Invalid name "1R"'),
        (record(**{"a-b": "int"}), 'Invalid name "a-b"'),
        (record(a=record()), "R is already defined"),
        (record() | {"fields": [{"name": "a", "type": "int"}] * 2}, "two fields named 'a'"),
        (record(a=("int", {"default": "1"})), "default \"1\" of field 'a'"),
        (record(a=("int", {"default": 1 << 31})), "not a valid int"),
        (record(a=(["null", "int"], {"default": True})), "not a valid union"),
        (record(a=(record("S", b="int"), {"default": {}})), "not a valid record S"),
        (record(a=("double", {"default": "1_0"})), "not a valid double"),
        (["E", enum("A")], "contains enum E twice"),
        (record(a=enum("A"), b=enum("B")), "E is already defined differently"),
        (["int", "int"], "contains int twice"),
        (["int", ["long"]], "another union"),
        (enum("A", "A"), "symbol A twice"),
        (enum("A", default="B"), "not one of its symbols"),
        ({"type": "fixed", "name": "F", "size": -1}, '"size"'),
        ({"type": "array"}, 'no "items"'),
    ],
)
def test_invalid_schemas_are_rejected(schema: Any, message: str) -> None:
    with pytest.raises(InvalidSchemaError, match=re.escape(message)):
        avro(schema)


@pytest.mark.parametrize(
    ("reader", "writer", "message"),
    [
        (record(a="int", b=("int", {"default": 0})), record(a="int", c="int"), None),
        (record(a="int", b="int"), record(a="int"), "Field 'b' of R is missing"),
        (record(b=("long", {"aliases": ["a"]})), record(a="int"), None),
        (record(a="int"), record(a="long"), "Field 'a' of R is long"),
        ("bytes", "string", None),
        (["null", "double"], ["int", "float"], None),
        (record(a="string"), record(a=["null", "string"]), "Field 'a' of R can be null"),
        ({"type": "map", "values": "int"}, {"type": "map", "values": "string"}, "(map element) is string"),
        (record(a=enum("A")), record(a=enum("A", "B")), "Field 'a' of R: the reader's enum E has no default"),
        (enum("A", default="A"), enum("A", "B"), None),
        ({"type": "fixed", "name": "F", "size": 1}, {"type": "fixed", "name": "F", "size": 2}, "size 1"),
        (record("a.R"), record("b.R"), None),
        (record("a.S") | {"aliases": ["R"]}, record("a.R"), None),
        (record("S"), record("R"), "neither that name nor that alias"),
        ([record("a.R", x="int"), record("b.R")], record("b.R"), None),
        (record(next=["null", "R"], a="long"), record(next=["null", "R"], a="int"), None),
    ],
)
def test_resolution_rules(reader: Any, writer: Any, message: str | None) -> None:
    problems = avro(reader).incompatibilities(avro(writer))
    assert problems == [] if message is None else message in " ".join(problems)


def test_schemas_are_read_as_java_reads_them() -> None:
    commented = '// a "b\n{"type": /* c\n */ "enum", "name": "E", "doc": "http://x \\" /* y */", "symbols": ["A"]} // z'
    assert parse("AVRO", commented).text == avro(enum("A", doc='http://x " /* y */')).text
    with pytest.raises(InvalidSchemaError, match="not valid JSON"):
        parse("AVRO", '"int"' + " /*" * 300_000)
    assert avro(record(a=("double", {"default": "0.0"}))).text == avro(record(a=("double", {"default": 0.0}))).text
    plain = avro(record("n.R", a=(["null", enum("A")], {"default": "A"}), b="E")).text
    assert avro(record("n.R", a=(["null", "E"], {"default": "A"}), b=enum("A"))).text == plain
    assert avro(record("n.R", a=(["null", enum("A")], {"default": "A"}), b=enum("A"))).text == plain


def test_forward_references_cannot_exceed_the_nesting_limit() -> None:
    fields = {f"f{i}": record(f"R{i}", a=f"R{i + 1}") for i in range(50)}
    with pytest.raises(InvalidSchemaError, match="levels of nesting"):
        avro(record(**fields, last=record("R50")))


def test_lenient_parsing_keeps_invalid_names_and_defaults() -> None:
    old = record("my-host.R", **{"a-b": ("int", {"default": None}), "c": enum("1st", default="none")})
    schema = parse("AVRO", json.dumps(old), lenient=True)
    assert json.loads(schema.text)["fields"] == json.loads(schema.render("resolved"))["fields"] == old["fields"]
    assert schema.definition["fields"][0] == {"name": "a-b", "type": "int"}
    assert avro(["null", "my-host.R"], {"my-host.R": old}).incompatibilities(schema) == []
    with pytest.raises(InvalidSchemaError, match="Unknown type"):
        parse("AVRO", '"Missing"', lenient=True)


@pytest.mark.slow
def test_a_long_chain_of_shared_records_is_compared_once_per_record() -> None:
    def chain(last: str) -> list[Any]:
        return [record("R0", a=last), *(record(f"R{i + 1}", a=f"R{i}", b=f"R{i}") for i in range(2000))]

    assert avro(chain("long")).incompatibilities(avro(chain("int"))) == []
    assert len(avro(chain("int")).incompatibilities(avro(chain("long")))) == 1
    with pytest.raises(InvalidSchemaError, match="levels of nesting"):
        _ = avro("R2000", {"chain": chain("int")}).definition


@pytest.mark.slow
def test_validating_a_default_ends_at_the_step_limit() -> None:
    value: Any = 1
    for _ in range(60):
        value = {"a": value}
    schema = record("A", a=[record("B", a=["A", "B"]), "A"], b=("A", {"default": value}))
    with pytest.raises(InvalidSchemaError, match="default of field 'b' of A exceeded the limit"):
        avro(schema)


VALUES = {"null": None, "boolean": True, "int": 7, "long": 1 << 40, "float": 0.5, "double": 0.1}
VALUES |= {"string": "text", "bytes": b"data"}


def random_type(rng: random.Random, depth: int = 0, in_union: bool = False) -> Any:
    kind = rng.choice(["record", "record", "array", "map", "union", "enum", "fixed", "", ""]) if depth < 3 else ""
    name = f"N{rng.getrandbits(40)}"
    if kind == "record":
        return record(name, **{key: random_type(rng, depth + 1) for key in rng.sample("abcd", rng.randint(1, 3))})
    if kind in ("array", "map"):
        return {"type": kind, "items" if kind == "array" else "values": random_type(rng, depth + 1)}
    if kind == "union" and not in_union:
        return [*rng.sample(list(VALUES), 2), random_type(rng, depth + 1, in_union=True)]
    if kind == "enum":
        return enum(*rng.sample("ABCD", 2), name=name)
    return {"type": "fixed", "name": name, "size": 2} if kind == "fixed" else rng.choice(list(VALUES))


def evolve(rng: random.Random, schema: Any) -> Any:
    """Return a schema with a random change, which may be compatible, incompatible or invalid."""
    if isinstance(schema, str) or rng.random() < 0.1:
        return rng.choice([rng.choice(list(VALUES)), ["null", schema]])
    schema, choice = copy.deepcopy(schema), rng.random()
    if isinstance(schema, list):
        branch = schema.pop(rng.randrange(len(schema)))
        return schema if choice < 0.3 else [evolve(rng, branch), *schema]
    if "name" in schema and choice < 0.15:
        return schema | {"name": f"{schema['name']}x", "aliases": rng.choice([[], [schema["name"]]])}
    if schema["type"] == "enum":
        symbols = rng.sample("ABCD", 3)
        return schema | {"symbols": symbols} | rng.choice([{}, {"default": symbols[0]}])
    if schema["type"] == "fixed":
        return schema | {"size": 3}
    if schema["type"] != "record":
        key = "items" if "items" in schema else "values"
        return schema | {key: evolve(rng, schema[key])}
    field = rng.choice(schema["fields"])
    if choice < 0.35:
        schema["fields"].insert(0, {"name": "added", "type": "int"} | rng.choice([{}, {"default": 1}]))
    elif choice < 0.5:
        field.update(name="renamed", aliases=rng.choice([[], [field["name"]]]))
    else:
        field["type"] = evolve(rng, field["type"])
    return schema


def random_value(rng: random.Random, schema: Any) -> Any:
    if isinstance(schema, str):
        return VALUES[schema]
    if isinstance(schema, list):
        return random_value(rng, rng.choice(schema))
    match schema["type"]:
        case "record":
            return {field["name"]: random_value(rng, field["type"]) for field in schema["fields"]}
        case "array":
            return [random_value(rng, schema["items"]) for _ in range(2)]
        case "map":
            return {key: random_value(rng, schema["values"]) for key in "xy"}
    return rng.choice(schema["symbols"]) if schema["type"] == "enum" else b"x" * schema["size"]


@pytest.mark.slow
@pytest.mark.parametrize("seeds", [range(300), pytest.param(range(300, 6000), marks=pytest.mark.full)])
def test_a_compatible_reader_reads_every_written_value(seeds: range) -> None:
    verdicts = []
    for seed in seeds:
        print("seed", seed)
        rng = random.Random(seed)
        original = record(value=random_type(rng))
        try:
            first, second = avro(original), avro(evolve(rng, original))
        except InvalidSchemaError:  # a union with a duplicate or a nested union
            continue
        assert parse("AVRO", first.text).text == first.text
        assert first.incompatibilities(first) == []
        canonical_form = fastavro.schema.to_parsing_canonical_form
        assert canonical_form(json.loads(first.text)) == canonical_form(original)
        for reader, writer in ((first, second), (second, first)):
            verdicts.append(not reader.incompatibilities(writer))
            for _ in range(8 if verdicts[-1] else 0):
                data = BytesIO()
                fastavro.schemaless_writer(data, writer.definition, random_value(rng, writer.definition))
                fastavro.schemaless_reader(BytesIO(data.getvalue()), writer.definition, reader.definition)
    assert min(verdicts.count(True), verdicts.count(False)) > len(seeds) / 3
