"""Compares the Avro values that `consume --json` prints and `produce --json` writes with Java's Avro library."""

from __future__ import annotations

import json
from datetime import date, datetime, time

import pytest

from bench.peers.jars import JarsMissing, library_jar
from blumfeld.schemas.codecs.codec import create_codec
from tests.interop.java import require_java
from tests.interop.java_program import JavaProgram
from tests.schemas.avro_values import Generator
from tests.schemas.record_copies import Copier

pytestmark = pytest.mark.java


@pytest.fixture(scope="module")
def java():
    require_java()
    try:
        jar = library_jar("org.apache.avro", "avro", "1.12.0")
    except JarsMissing as missing:
        pytest.skip(f"needs Apache Avro's jar: {missing}")
    program = JavaProgram("AvroValues.java", jars=[jar])
    yield program
    program.close()


def agrees(ours, theirs):
    """Return whether a JSON form means the value that Java describes."""
    if "branch" in theirs:
        is_named = isinstance(ours, dict) and list(ours) == [theirs["branch"]]
        return (is_named and agrees(ours[theirs["branch"]], theirs["value"])) or agrees(ours, theirs["value"])
    if "members" in theirs:
        members = theirs["members"]
        return isinstance(ours, dict) and set(ours) == set(members) and all(agrees(ours[n], members[n]) for n in ours)
    if "items" in theirs:
        return isinstance(ours, list) and len(ours) == len(theirs["items"]) and all(map(agrees, ours, theirs["items"]))
    stored, logical, kind = theirs["stored"], theirs["logical"], theirs["type"]
    if isinstance(ours, dict):
        return ours == {"raw": int(logical.replace(".", "")) if logical else stored}
    if kind == "decimal":
        return ours == logical
    if logical and isinstance(ours, str):
        parse = (datetime if "timestamp" in kind else date if kind == "date" else time).fromisoformat
        return parse(ours) == parse(logical)
    return ours == stored


@pytest.mark.parametrize("seeds", [range(40), pytest.param(range(40, 150), marks=pytest.mark.full)], ids=str)
async def test_java_reads_generated_values_as_they_are_printed(java, seeds):
    for seed in seeds:
        generator = Generator(seed)
        schema = json.dumps(generator.schema)
        copier = Copier(schema)
        for _ in range(6):
            line = await copier.consume(payload := generator.payload())
            theirs = java.ask("read", schema, payload.hex())
            assert isinstance(theirs, dict), f"seed {seed}: {theirs}"
            assert agrees(json.loads(line)["value"], theirs), f"seed {seed}: {line} is not {theirs}"
            assert java.ask("read", schema, copier.produce(line).hex()) == theirs, f"seed {seed}: {line}"


def test_defaults_are_written_as_java_writes_them(java):
    money = {"logicalType": "decimal", "precision": 4, "scale": 2}
    fee = {"type": "record", "name": "Fee", "fields": [{"name": "amount", "type": {"type": "bytes", **money}}]}
    defaults = [
        ({"type": "bytes", **money}, "2"),
        ({"type": "fixed", "name": "Price", "size": 2, **money}, "\xff1"),
        ([{"type": "bytes", **money}, "null"], "\5"),
        (fee, {"amount": "7"}),
        ({"type": "array", "items": "Price"}, ["12"]),
        ({"type": "map", "values": {"type": "int", "logicalType": "date"}}, {"opened": 3}),
        ({"type": "string", "logicalType": "uuid"}, ""),
        (["double", "long"], 1),
        (["string", {"type": "enum", "name": "Color", "symbols": ["red"]}], "red"),
        ("double", "0.5"),
    ]
    fields = [{"name": f"f{n}", "type": kind, "default": default} for n, (kind, default) in enumerate(defaults)]
    schema = json.dumps({"type": "record", "name": "Defaults", "fields": fields})
    assert java.ask("defaults", schema) == [create_codec("AVRO", schema).encode({}).hex()]
