"""The node graph that represents a parsed JSON schema, using the keywords of draft 2020-12."""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, Final

from blumfeld.schemas.json_text import dump

ALL_TYPES: Final = frozenset({"null", "boolean", "integer", "number", "string", "array", "object"})
"""The JSON types. In a parsed subschema, `number` stands only for numbers that are not integers."""


@dataclass(eq=False, repr=False)
class Node:
    """One subschema of a parsed JSON schema.

    Nodes compare by identity and may refer to each other in cycles. A node stores the keywords of draft 2020-12, except
    annotations such as `title`. A `$ref` is stored as a member of `allOf`, and a `const` is stored as an `enum`.
    """

    values: dict[str, Any] = field(default_factory=dict)
    """The keywords of this subschema whose values are not schemas themselves.

    The `enum` keyword is stored as a mapping from each value's canonical string to the value.
    """
    single: dict[str, Node] = field(default_factory=dict)
    """The keywords of this subschema whose value is a single nested schema."""
    lists: dict[str, list[Node]] = field(default_factory=dict)
    maps: dict[str, dict[str, Node]] = field(default_factory=dict)
    has_default: bool = False

    @cached_property
    def size(self) -> int:
        """The number of entries in this schema's keywords, used as an estimate of the cost of comparing it."""
        collections = [*self.values.values(), *self.lists.values(), *self.maps.values()]
        collections += self.values.get("dependentRequired", {}).values()
        return sum(len(item) for item in collections if isinstance(item, dict | list))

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
    if isinstance(value, float):
        return "integer" if value.is_integer() else "number"
    return {bool: "boolean", int: "integer", str: "string", list: "array", dict: "object"}.get(type(value), "null")


def value_key(value: Any) -> str:
    """Return a string that is the same for equal JSON values, such as 1 and 1.0."""

    def unify(item: Any) -> Any:
        if isinstance(item, dict):
            return {key: unify(child) for key, child in item.items()}
        if isinstance(item, list):
            return [unify(child) for child in item]
        return int(item) if type_of(item) == "integer" else item

    return dump(unify(value), sort_keys=True)
