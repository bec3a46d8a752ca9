"""Adapt a pattern to an Avro schema."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from datetime import datetime
from functools import partial
from typing import Any

from blumfeld.client.union_values import NamedBranch
from blumfeld.schemas.avro.model import Type
from blumfeld.schemas.codecs.avro_logical import logical_type
from blumfeld.schemas.codecs.avro_reader import AvroReader
from blumfeld.schemas.codecs.avro_writer import AvroWriter, branch_names, is_optional
from blumfeld.schemas.codecs.codec import AmbiguousValueError
from blumfeld.testing.helpers import values
from blumfeld.testing.helpers.matching.differences import show
from blumfeld.testing.helpers.matching.forms import instants
from blumfeld.testing.helpers.matching.patterns import (
    Branch,
    ByClass,
    Check,
    Default,
    Fields,
    Member,
    Misfit,
    OneOf,
    SomeFields,
    fitting,
    missing_field,
    unknown_field,
)


def adapt(schema: Type, pattern: Any, path: str) -> Any:
    """Return a pattern as it would be decoded: with defaults, logical types, and rounded floats and times.

    Raises `Misfit` if no value of the type `schema` can match.
    """
    if isinstance(pattern, Check):
        return pattern.adapted(partial(adapt, schema, path=path))
    if isinstance(pattern, OneOf):
        return fitting(partial(adapt, schema, option, path) for option in pattern.options)
    match schema.kind, pattern:
        case "union", _:
            return _adapt_union(schema, pattern, path)
        case _, Member():
            is_symbol = schema.kind == "enum" and pattern.name in schema.symbols
            pattern = pattern.name if is_symbol else pattern.value
        case "record", dict():
            return _adapt_record(schema, pattern, path)
        case "map", dict():
            return type(pattern)({k: adapt(schema.children[0], v, f"{path}.{k}") for k, v in pattern.items()})
        case "array", list():
            return [adapt(schema.children[0], item, f"{path}[{index}]") for index, item in enumerate(pattern)]
        case "string", _ if isinstance(pattern, values.TextScalar) and not logical_type(schema):
            return pattern
        case "long", datetime() if logical_type(schema).startswith("timestamp-"):
            return fitting(partial(_round_trip, schema, moment, path) for moment in instants(pattern))
    return _round_trip(schema, pattern, path)


def _round_trip(schema: Type, value: Any, path: str) -> Any:
    try:
        return _to_pattern(schema, AvroWriter().serialize(schema, value))
    except ValueError as error:
        raise Misfit(path, f"the schema does not allow {show(value)}: {error}") from None


def _to_pattern(schema: Type, payload: bytes) -> Any:
    def convert(value: Any) -> Any:
        if isinstance(value, NamedBranch):
            return Branch(value.name, convert(value.value))
        if isinstance(value, dict):
            return {name: convert(item) for name, item in value.items()}
        return list(map(convert, value)) if isinstance(value, list) else value

    return convert(AvroReader(schema, as_json=False, naming="always").read(payload))


def _adapt_record(schema: Type, pattern: dict[str, Any], path: str) -> Any:
    fields = {field.name: field for field in schema.fields}
    for name in pattern:
        if name not in fields:
            raise unknown_field(path, name, schema.full_name, fields)
    adapted = type(pattern)()
    for name, field in fields.items():
        if name in pattern:
            adapted[name] = adapt(field.type, pattern[name], f"{path}.{name}")
        elif not isinstance(pattern, SomeFields):
            if not is_optional(field):
                raise missing_field(path, name, schema.full_name)
            try:
                adapted[name] = Default(_to_pattern(field.type, AvroWriter().serialize_omitted(field)))
            except ValueError as error:
                raise Misfit(f"{path}.{name}", str(error)) from None
    return adapted


def _adapt_union(union: Type, pattern: Any, path: str) -> Any:
    """Adapt a pattern that names a branch to that branch, and any other pattern to every branch that it fits."""
    branches = sorted(union.children, key=lambda branch: branch.kind == "null")
    attempts: list[Callable[[], Any]] = [partial(adapt, branch, pattern, path) for branch in branches]
    if isinstance(pattern, dict) and len(pattern) == 1 and next(iter(pattern)) in branch_names(union):
        _reject_ambiguous(union, pattern, path)
        with suppress(Misfit):
            return _adapt_branch(union, pattern, path)
        attempts.append(partial(_adapt_branch, union, pattern, path))  # its error may be the most useful one
    try:
        adapted = fitting(attempts)
    except Misfit as error:
        names = [name for name in branch_names(union) if name != "null"]
        if len(names) > 1 and isinstance(pattern, dict) and [error.path] == [f"{path}.{key}" for key in pattern]:
            reason = str(error).removeprefix(f"{error.path}: ")
            raise Misfit(error.path, f"the union's branches are {', '.join(names)}, and {reason}") from None
        raise
    if isinstance(pattern, Fields) and pattern.class_name:
        for branch in branches:
            if branch.full_name.rpartition(".")[2] == pattern.class_name:
                return ByClass([adapted], branch.full_name)
    # A serializer does not round a value that another branch can hold exactly.
    is_exact = isinstance(adapted, OneOf) and type(pattern) in (int, float) and pattern in adapted.options
    return pattern if is_exact else adapted


def _reject_ambiguous(union: Type, pattern: dict[str, Any], path: str) -> None:
    """Raise `Misfit` if an object can be read both as a branch's name and as a record or a map."""
    try:
        AvroWriter().serialize(union, pattern)
    except AmbiguousValueError as error:
        if not error.path:
            raise Misfit(path, str(error)) from None
    except ValueError:
        pass  # the pattern may be partial or contain matchers


def _adapt_branch(union: Type, pattern: dict[str, Any], path: str) -> Any:
    ((name, value),) = pattern.items()
    adapted = adapt(union.children[branch_names(union).index(name)], value, path)
    return None if name == "null" else Branch(name, adapted)
