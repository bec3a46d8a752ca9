"""Comparison of the JSON Schema keywords that have no subschemas.

Each function yields descriptions of incompatibilities, to which the caller prepends the path of the value.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from decimal import Decimal
from typing import Final

from blumfeld.schemas.json_schema.model import ALL_TYPES, NOTHING, Node
from blumfeld.schemas.json_schema.numbers import is_multiple, lowest_integer
from blumfeld.schemas.json_schema.patterns import matches
from blumfeld.schemas.json_schema.written import Written
from blumfeld.schemas.json_text import excerpt
from blumfeld.schemas.schema import Budget

_SIZES: Final = {"string": "Length", "array": "Items", "object": "Properties"}
_BOUNDS: Final = ((Decimal, "minimum", "exclusiveMinimum"), (Decimal.copy_negate, "maximum", "exclusiveMaximum"))
"""The keywords for each end of a range, after the function that turns their value into a lower bound."""


def compare_types(reader: Node, written: Written) -> Iterator[str]:
    if missing := written.types - reader.values.get("type", ALL_TYPES):
        names = "any type" if written.types == ALL_TYPES else f"the type {' or '.join(sorted(missing))}"
        allowed = reader.values["type"] - ({"integer"} if "number" in reader.values["type"] else set())
        yield (
            f"can have {names} in the writer's schema, but the reader's schema allows only these types: "
            f"{' or '.join(sorted(allowed)) or 'none'}"
        )


def compare_bounds(reader: Node, written: Written, budget: Budget) -> Iterator[str]:
    """Yield a message for each constraint that the reader's schema requires but the writer's schema does not ensure.

    This function checks enums, ranges, sizes, patterns and uniqueness.
    """
    if "enum" in reader.values:
        yield from _compare_enum(reader, written)
    for keyword in (*_number_keywords(reader, written, budget), *_other_keywords(reader, written, budget)):
        value = excerpt(reader.values[keyword])
        yield (
            f"must satisfy {keyword} {value} in the reader's schema, but the writer's schema does not guarantee this "
            "constraint"
        )


def _compare_enum(reader: Node, written: Written) -> Iterator[str]:
    if written.enum is not None:
        possible = list(written.enum)
    elif written.types <= {"null", "boolean"}:
        possible = ["null"] * ("null" in written.types) + ["true", "false"] * ("boolean" in written.types)
    else:
        yield "is restricted by enum or const in the reader's schema, but not in the writer's"
        return
    if missing := [key[:100] for key in possible if key not in reader.values["enum"]]:
        yield f"can be {', '.join(missing[:10])} in the writer's schema, but not in the reader's enum or const"


def _number_keywords(reader: Node, written: Written, budget: Budget) -> Iterator[str]:
    """Yield the reader's numeric constraints, such as `minimum`, that are stricter than the writer's."""
    if written.types.isdisjoint(("integer", "number")):
        return
    listed = list(map(Decimal, written.listed("integer", "number") or ()))
    only_integers = "number" not in written.types
    for orient, inclusive, exclusive in _BOUNDS:
        # Of two equal bounds, the exclusive one sorts as stricter.
        bounds = [(orient(value), key == exclusive) for key in (inclusive, exclusive) for value in written.values(key)]
        if listed:
            bounds.append((min(map(orient, listed)), False))
        if only_integers:
            bounds += [(lowest_integer(value, is_exclusive=is_open), False) for value, is_open in bounds]
        for key in (inclusive, exclusive):
            if key in reader.values and (not bounds or max(bounds) < (orient(reader.values[key]), key == exclusive)):
                yield key
    if "multipleOf" in reader.values:
        divisor = reader.values["multipleOf"]

        def divides(number: Decimal) -> bool:
            budget.spend(1 + (len(str(number)) + len(str(divisor))) // 10)
            return is_multiple(number, divisor)

        steps = written.values("multipleOf") + [Decimal(1)] * only_integers
        if not any(map(divides, steps)) and not (listed and all(map(divides, listed))):
            yield "multipleOf"


def _other_keywords(reader: Node, written: Written, budget: Budget) -> Iterator[str]:
    """Yield the names of the keywords that are stricter in the reader's schema than in the writer's.

    This function checks only `pattern`, `uniqueItems` and the size limits of strings, arrays and objects, such as
    `maxLength`.
    """
    values = reader.values
    for type_name, suffix in _SIZES.items():
        if type_name not in written.types:
            continue
        lower, upper = [0, *written.values(f"min{suffix}")], [math.inf, *written.values(f"max{suffix}")]
        if listed := written.listed(type_name):
            lower.append(min(map(len, listed)))
            upper.append(max(map(len, listed)))
        if type_name == "object":
            lower.append(len(written.required))
        elif type_name == "array":
            closed = [node for node in written.nodes if node.single.get("items") is NOTHING]
            upper += [len(node.lists.get("prefixItems", ())) for node in closed]
        if max(lower) < values.get(f"min{suffix}", 0):
            yield f"min{suffix}"
        if min(upper) > values.get(f"max{suffix}", math.inf):
            yield f"max{suffix}"
    if "string" in written.types and "pattern" in values and values["pattern"] not in written.values("pattern"):
        listed = written.listed("string")
        if not listed or not all(matches(values["pattern"], text, budget) for text in listed):
            yield "pattern"
    if "array" in written.types and values.get("uniqueItems") and not any(written.values("uniqueItems")):
        yield "uniqueItems"
