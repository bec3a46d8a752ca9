"""Adapt a pattern to an Avro schema."""

from __future__ import annotations

from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING, Any

from blumfeld.testing.helpers import values
from blumfeld.testing.helpers.matching.differences import UnionRecord, show
from blumfeld.testing.helpers.matching.forms import instants
from blumfeld.testing.helpers.matching.patterns import (
    Branch,
    Check,
    Default,
    Misfit,
    OneOf,
    SomeFields,
    fitting,
    missing_field,
    unknown_field,
)

if TYPE_CHECKING:
    from blumfeld.schemas.codecs.avro import AvroCodec


def mark_branches(value: Any) -> Any:
    """Replace the tuples from `AvroCodec.decode_with_branches` with their values, and mark the records among them."""
    match value:
        case tuple((name, dict() as fields)):
            record = UnionRecord(mark_branches(fields))
            record.branch = name
            return record
        case tuple((_, item)):  # an enum or a fixed type
            return item
        case dict():
            return {name: mark_branches(item) for name, item in value.items()}
        case list():
            return list(map(mark_branches, value))
    return value


def adapt(codec: AvroCodec, schema: Any, pattern: Any, path: str) -> Any:
    """Return a pattern as it would be decoded: with defaults, logical types, and rounded floats and times.

    Raises `Misfit` if no value of the type `schema` can match.
    """
    if isinstance(pattern, Check):
        return pattern
    if isinstance(pattern, OneOf):
        return fitting(partial(adapt, codec, schema, option, path) for option in pattern.options)
    schema = codec.resolve(schema)
    if isinstance(schema, list):
        return _adapt_union(codec, schema, pattern, path)
    match schema["type"], pattern:
        case "record" | "error", dict():
            return _adapt_record(codec, schema, pattern, path)
        case "map", dict():
            return type(pattern)({k: adapt(codec, schema["values"], v, f"{path}.{k}") for k, v in pattern.items()})
        case "array", list():
            return [adapt(codec, schema["items"], item, f"{path}[{index}]") for index, item in enumerate(pattern)]
        case "string", _ if isinstance(pattern, values.TextScalar) and "logicalType" not in schema:
            return pattern
        case "long", datetime() if str(schema.get("logicalType")).startswith("timestamp-"):
            return fitting(partial(_round_trip, codec, schema, moment, path) for moment in instants(pattern))
    return _round_trip(codec, schema, pattern, path)


def _round_trip(codec: AvroCodec, schema: Any, value: Any, path: str) -> Any:
    try:
        return codec.round_trip(schema, value)
    except ValueError as error:
        raise Misfit(path, f"the schema does not allow {show(value)}: {error}") from None


def _adapt_record(codec: AvroCodec, schema: Any, pattern: dict[str, Any], path: str) -> Any:
    fields = {field["name"]: field for field in schema["fields"]}
    for name in pattern:
        if name not in fields:
            raise unknown_field(path, name, schema["name"], fields)
    adapted = type(pattern)()
    for name, field in fields.items():
        kind = field["type"]
        if name not in pattern and isinstance(pattern, SomeFields):
            continue
        if name not in pattern and "default" not in field and not (isinstance(kind, list) and "null" in kind):
            raise missing_field(path, name, schema["name"])
        item = adapt(codec, kind, pattern.get(name, field.get("default")), f"{path}.{name}")
        adapted[name] = item if name in pattern else Default(item)
    return adapted


def _adapt_union(codec: AvroCodec, union: list[Any], pattern: Any, path: str) -> Any:
    branches = sorted(map(codec.resolve, union), key=lambda branch: branch["type"] == "null")
    attempts = [partial(adapt, codec, branch, pattern, path) for branch in branches]
    if isinstance(pattern, dict) and len(pattern) == 1:  # Avro's JSON encoding names the branch
        ((name, value),) = pattern.items()
        named = [branch for branch in branches if branch.get("name", branch["type"]) == name]
        attempts += [partial(_adapt_branch, codec, branch, value, path) for branch in named]
    adapted = fitting(attempts)
    # A serializer does not round a value that another branch can hold exactly.
    is_exact = isinstance(adapted, OneOf) and isinstance(pattern, int | float) and pattern in adapted.options
    return pattern if is_exact else adapted


def _adapt_branch(codec: AvroCodec, branch: Any, pattern: Any, path: str) -> Any:
    adapted = adapt(codec, branch, pattern, path)
    return Branch(branch["name"], adapted) if branch["type"] == "record" else adapted
