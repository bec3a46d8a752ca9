"""The node graph that represents a parsed JSON schema, using the keywords of draft 2020-12."""

from __future__ import annotations

from dataclasses import dataclass, field
from decimal import Decimal
from functools import cached_property
from typing import Any, Final

from blumfeld.client.exact_json import to_decimal
from blumfeld.schemas.json_schema import numbers
from blumfeld.schemas.json_text import dump

ALL_TYPES: Final = frozenset({"null", "boolean", "integer", "number", "string", "array", "object"})
"""The JSON types. In a parsed subschema, `number` stands only for numbers that are not integers."""
UNIONS: Final = ("anyOf", "oneOf")


@dataclass(eq=False, repr=False)
class Node:
    """One subschema of a parsed JSON schema.

    Nodes compare by identity and may refer to each other in cycles. A node stores the keywords of draft 2020-12, except
    annotations such as `title`. A `$ref` is stored as a member of `allOf`, and a `const` is stored as an `enum`.
    """

    values: dict[str, Any] = field(default_factory=dict)
    """The keywords of this subschema whose values are not schemas themselves.

    The `enum` keyword is stored as a mapping from each value's canonical string to the value. Numeric
    keywords are stored as `Decimal`.
    """
    single: dict[str, Node] = field(default_factory=dict)
    """The keywords of this subschema whose value is a single nested schema."""
    lists: dict[str, list[Node]] = field(default_factory=dict)
    maps: dict[str, dict[str, Node]] = field(default_factory=dict)
    has_default: bool = False

    @cached_property
    def size(self) -> int:
        """The number of entries in this schema's keywords, used as an estimate of the cost of comparing it.

        The branches of `anyOf` and `oneOf` are left out, because a comparison counts each branch that it visits.
        """
        lists = [nodes for keyword, nodes in self.lists.items() if keyword not in UNIONS]
        collections = [*self.values.values(), *lists, *self.maps.values()]
        collections += self.values.get("dependentRequired", {}).values()
        return sum(len(item) for item in collections if isinstance(item, dict | list))

    @cached_property
    def unions(self) -> list[tuple[list[Node], frozenset[Node]]]:
        """The branches of this schema's `anyOf` and `oneOf`, each in their order and as a set."""
        return [(self.lists[keyword], frozenset(self.lists[keyword])) for keyword in UNIONS if keyword in self.lists]

    def children(self) -> dict[tuple[str, str | int], Node]:
        """Return the direct subschemas. Each key is a pair: the keyword, and the subschema's name or index under it."""
        found: dict[tuple[str, str | int], Node] = {(keyword, ""): node for keyword, node in self.single.items()}
        for keyword, nodes in self.lists.items():
            found.update(((keyword, index), node) for index, node in enumerate(nodes))
        for keyword, named in self.maps.items():
            found.update(((keyword, name), node) for name, node in named.items())
        return found


ANYTHING: Final = Node()
NOTHING: Final = Node({"type": frozenset()})


def type_of(value: Any) -> str:
    """Return the name of the JSON type that a value belongs to."""
    if isinstance(value, float | Decimal):
        return "integer" if numbers.is_integer(to_decimal(value)) else "number"
    return {bool: "boolean", int: "integer", str: "string", list: "array", dict: "object"}.get(type(value), "null")


def keyed(values: list[Any]) -> dict[str, Any]:
    """Return JSON values by a string that is the same for equal values, such as 1 and 1.0."""

    def unify(item: Any) -> Any:
        if isinstance(item, dict):
            return {key: unify(child) for key, child in item.items()}
        if isinstance(item, list):
            return [unify(child) for child in item]
        return numbers.canonical(item) if is_number(item) else item

    return {str(value) if is_number(value) else dump(value, sort_keys=True): value for value in map(unify, values)}


def is_number(value: Any) -> bool:
    return isinstance(value, int | float | Decimal) and not isinstance(value, bool)
