"""Find the branches of a reader's `anyOf` or `oneOf` that are worth comparing with a writer's schema.

Comparing every pair of branches takes quadratic time. This module only orders and skips branches, so a wrong guess can
never make an incompatible change pass.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Hashable, Iterator
from itertools import chain, islice
from typing import Final, TypeAlias

from blumfeld.schemas.json_schema.model import NOTHING, Node
from blumfeld.schemas.json_schema.written import Written
from blumfeld.schemas.schema import Budget

_Path: TypeAlias = tuple[str, ...]
_MAX_NESTED_PROPERTIES: Final = 30


class _Outline:
    """The traits that distinguish one branch from the others, such as a property with a constant value."""

    def __init__(self, root: Written, budget: Budget) -> None:
        self.traits: dict[Hashable, None] = {}
        self.enums: dict[_Path, set[str]] = {}
        self.required = root.required
        self._needed = set(root.required)
        """The required properties that have no default."""
        self.names = {name for name, schema in _properties(root) if schema is not NOTHING}
        self.is_closed = any(
            node.single.get("additionalProperties") is NOTHING and "patternProperties" not in node.maps
            for node in root.nodes
        )
        self._add((), root)
        pending: deque[tuple[_Path, Node]] = deque(((name,), schema) for name, schema in _properties(root))
        room = _MAX_NESTED_PROPERTIES
        while pending:
            path, schema = pending.popleft()
            self._add(path, written := Written([schema], budget))
            if len(path) == 1 and any(node.has_default for node in written.nodes):
                self._needed.discard(path[0])
            nested = [((*path, name), child) for name, child in islice(_properties(written), room)]
            room -= len(nested)
            pending += nested

    def _add(self, path: _Path, written: Written) -> None:
        self.traits[path] = None
        if written.enum is not None:
            self.enums[path] = set(written.enum)
        for node in written.nodes:
            for keyword, value in node.values.items():
                for item in value if isinstance(value, dict) else [value]:
                    self.traits[path, keyword, item] = None

    def rejects(self, writer: _Outline, budget: Budget) -> bool:
        """Return whether this branch evidently rejects some of the writer's values."""
        budget.spend()
        for path, allowed in self.enums.items():
            values = writer.enums.get(path, set())
            budget.spend(1 + min(len(values), len(allowed)) // 10)
            if not values <= allowed:
                return True
        budget.spend((len(self.names) + len(self.required)) // 10)
        return (self.is_closed and not writer.names <= self.names) or not self._needed <= writer.required


class Alternatives:
    """An index of the branches of one `anyOf` or `oneOf` in the reader's schema."""

    def __init__(self, branches: list[Node], budget: Budget) -> None:
        self._budget = budget
        self._outlines = {branch: _Outline(Written([branch], budget), budget) for branch in branches}
        self._by_trait: dict[Hashable, list[Node]] = defaultdict(list)
        for branch, outline in self._outlines.items():
            for trait in outline.traits:
                self._by_trait[trait].append(branch)

    def candidates(self, written: Written) -> Iterator[Node]:
        """Yield the branch that is most similar to the writer's schema, and then the others that may accept it."""
        writer = _Outline(written, self._budget)
        groups = sorted((self._by_trait[trait] for trait in writer.traits if trait in self._by_trait), key=len)
        ranked = chain(*groups[:3], self._outlines)  # the rarest traits identify a branch best
        seen = {first := next(ranked)}
        yield first
        for branch in ranked:
            if branch not in seen and not self._outlines[branch].rejects(writer, self._budget):
                yield branch
            seen.add(branch)


def _properties(written: Written) -> Iterator[tuple[str, Node]]:
    return (item for node in written.nodes for item in node.maps.get("properties", {}).items())
