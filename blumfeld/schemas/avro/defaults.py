"""Validation of the default values of Avro fields."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from blumfeld.schemas.avro.model import Type
from blumfeld.schemas.errors import InvalidSchemaError
from blumfeld.schemas.json_text import excerpt
from blumfeld.schemas.schema import Budget, ComparisonLimitError


def check_defaults(records: Iterable[Type], budget: Budget) -> None:
    """Raise `InvalidSchemaError` if the default of a field is not a value of the field's type."""
    for record in records:
        for field in record.fields:
            where = f"field '{field.name}' of {record.full_name}"
            try:
                if field.has_default and not _matches(field.type, field.default, budget):
                    raise InvalidSchemaError(
                        f"The default {excerpt(field.default)} of {where} is not a valid {field.type.label}."
                    )
            except ComparisonLimitError as error:  # nested unions of records multiply the alternatives
                raise InvalidSchemaError(f"Validating the default of {where} exceeded the limit of {error}.") from None


def _matches(expected: Type, value: Any, budget: Budget) -> bool:
    budget.spend()
    match expected.kind:
        case "null":
            return value is None
        case "boolean":
            return isinstance(value, bool)
        case "int" | "long":
            bound = 1 << (31 if expected.kind == "int" else 63)
            return type(value) is int and -bound <= value < bound
        case "float" | "double":
            return type(value) in (int, float) or value in ("NaN", "Infinity", "-Infinity")
        case "string" | "bytes" | "fixed":  # like Java's parser, this does not check the length of a fixed
            return isinstance(value, str)
        case "enum":
            return isinstance(value, str) and value in expected.symbols
        case "union":
            return any(_matches(branch, value, budget) for branch in expected.children)
        case "array":
            return isinstance(value, list) and all(_matches(expected.children[0], item, budget) for item in value)
        case "map":
            return isinstance(value, dict) and all(
                _matches(expected.children[0], item, budget) for item in value.values()
            )
    if not isinstance(value, dict):
        return False
    budget.spend(len(expected.fields))
    for field in expected.fields:
        if not (_matches(field.type, value[field.name], budget) if field.name in value else field.has_default):
            return False
    return True
