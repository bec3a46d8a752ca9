"""Validation of the default values of Avro fields."""

from __future__ import annotations

import math
import re
from collections.abc import Iterable
from typing import Any, Final

from blumfeld.client.exact_json import LongNumber
from blumfeld.schemas.avro.model import NO_DEFAULT, Type
from blumfeld.schemas.errors import InvalidSchemaError
from blumfeld.schemas.json_text import excerpt
from blumfeld.schemas.schema import Budget, ComparisonLimitError

_DECIMAL_TEXT: Final = re.compile(r"\s*([+-]?(?:\d++\.?\d*+|\.\d++)(?:[eE][+-]?\d++)?)[dDfF]?\s*", re.ASCII)


def read_default(expected: Type, value: Any) -> Any:
    """Return a field's default. As in Java, a `float` or `double` field may have a quoted number such as "0.0"."""
    match = _DECIMAL_TEXT.fullmatch(value) if expected.kind in ("float", "double") and isinstance(value, str) else None
    return float(match[1]) if match and math.isfinite(float(match[1])) else value


def check_defaults(records: Iterable[Type], budget: Budget, *, lenient: bool = False) -> None:
    """Raise `InvalidSchemaError` if the default of a field is not a value of the field's type.

    With `lenient`, move such a default to the field's `invalid_default` instead.
    """
    for record in records:
        for field in record.fields:
            where = f"field '{field.name}' of {record.full_name}"
            try:
                if not field.has_default or _matches(field.type, field.default, budget):
                    continue
                problem = f"The default {excerpt(field.default)} of {where} is not a valid {field.type.label}."
            except ComparisonLimitError as error:  # nested unions of records multiply the alternatives
                problem = f"Validating the default of {where} exceeded the limit of {error}."
            if not lenient:
                raise InvalidSchemaError(problem)
            field.default, field.invalid_default = NO_DEFAULT, field.default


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
            if isinstance(value, LongNumber):
                return math.isfinite(float(value))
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
