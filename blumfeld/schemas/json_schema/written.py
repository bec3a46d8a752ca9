"""The constraints that a writer's JSON schema guarantees for one value.

Invariant: every constraint that this module reports holds for all values that the writer's schema accepts. Ignoring a
keyword only overestimates that set of values. The compatibility check may then reject a compatible change, but never
accepts an incompatible one.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from blumfeld.schemas.json_schema.model import ALL_TYPES, NOTHING, Node, type_of
from blumfeld.schemas.json_schema.patterns import matches
from blumfeld.schemas.schema import Budget


class Written:
    """The set of JSON values that a writer can produce: those that satisfy all of the given subschemas."""

    def __init__(self, nodes: Iterable[Node], budget: Budget) -> None:
        self._budget = budget
        self.nodes = list(dict.fromkeys(nodes))
        """The given subschemas and, recursively, the subschemas of their `allOf` keywords."""
        self._members = set(self.nodes)
        self.size = 0
        for node in self.nodes:
            budget.spend(1 + node.size)
            self.size += 1 + node.size
            for member in node.lists.get("allOf", ()):
                if member not in self._members:
                    self._members.add(member)
                    self.nodes.append(member)
        self.types: frozenset[str] = ALL_TYPES.intersection(*self.values("type"))
        self.required = {name for names in self.values("required") for name in names}
        self.enum: dict[str, Any] | None = None
        """The values that the writer's schema allows through `enum` or `const`, or None if it has neither.

        They are keyed by their canonical string.
        """
        if enums := self.values("enum"):
            shared = set(enums[0]).intersection(*enums)
            self.enum = {key: item for key, item in enums[0].items() if key in shared and type_of(item) in self.types}
            self.types = frozenset(map(type_of, self.enum.values()))

    def values(self, keyword: str) -> list[Any]:
        return [node.values[keyword] for node in self.nodes if keyword in node.values]

    def schemas(self, keyword: str) -> list[Node]:
        return [node.single[keyword] for node in self.nodes if keyword in node.single]

    def named_schemas(self, keyword: str, name: str) -> list[Node]:
        self._budget.spend(len(self.nodes))
        return [node.maps[keyword][name] for node in self.nodes if name in node.maps.get(keyword, ())]

    def listed(self, *types: str) -> list[Any] | None:
        """Return the writer's `enum` values that have one of these JSON types, or None if it has no `enum`."""
        return None if self.enum is None else [item for item in self.enum.values() if type_of(item) in types]

    def alternatives(self) -> list[Node]:
        """Return the branches of the next `anyOf` or `oneOf` in the writer's schema that still has to be checked.

        The compatibility check handles one branch at a time, by adding that branch to the writer's subschemas. An
        `anyOf` or `oneOf` is therefore skipped if one of its branches is already in `nodes`. Return an empty list if
        none remains.
        """
        unions = (union for node in self.nodes for union in node.unions)
        return next((branches for branches, members in unions if self._members.isdisjoint(members)), [])

    def cases(self) -> list[Node]:
        """Split the writer's schema into narrower subschemas that can be checked separately.

        If the schema allows several JSON types, return one subschema per type. Otherwise, if it allows several `enum`
        values, return one subschema per value. Return an empty list if the schema cannot be split.
        """
        if len(self.types) > 1:
            return [Node({"type": frozenset([name])}) for name in sorted(self.types)]
        if self.enum is not None and len(self.enum) > 1:
            return [Node({"enum": {key: item}}) for key, item in self.enum.items()]
        return []

    def property(self, name: str) -> list[Node]:
        """Return the subschemas that the writer's schema applies to the value of an object property."""
        found = self.named_schemas("properties", name)
        for node in self.nodes:
            patterns = node.maps.get("patternProperties", {})
            results = [matches(pattern, name, self._budget) for pattern in patterns]
            found += [schema for schema, result in zip(patterns.values(), results, strict=True) if result]
            is_additional = name not in node.maps.get("properties", ()) and all(item is False for item in results)
            if is_additional and "additionalProperties" in node.single:
                found.append(node.single["additionalProperties"])
        return found

    def undeclared_properties(self, except_patterns: Iterable[str] = ()) -> list[list[Node]]:
        """Return the writer's constraints on any object property that is not listed under `properties`.

        The result is a list of alternatives, each of which is a list of subschemas. The property's value satisfies all
        subschemas of at least one alternative. The `patternProperties` in `except_patterns` are left out.
        """
        self._budget.spend(self.size)
        limiting = [node for node in self.nodes if "additionalProperties" in node.single]
        if not limiting:
            return [[]]
        node = next((item for item in limiting if item.single["additionalProperties"] is NOTHING), limiting[0])
        patterns, excluded = node.maps.get("patternProperties", {}), set(except_patterns)
        return [[node.single["additionalProperties"]], *([patterns[key]] for key in patterns if key not in excluded)]

    def item(self, index: int) -> list[Node]:
        """Return the subschemas that the writer's schema applies to an array item."""
        self._budget.spend(len(self.nodes))
        if any(index >= limit for limit in self.values("maxItems")):
            return [NOTHING]
        found = []
        for node in self.nodes:
            prefix = node.lists.get("prefixItems", [])
            if index < len(prefix):
                found.append(prefix[index])
            elif "items" in node.single:
                found.append(node.single["items"])
        return found
