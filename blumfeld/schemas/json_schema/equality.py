"""Structural equality of JSON schema nodes. It lets a comparison skip the parts of a schema that did not change."""

from __future__ import annotations

from blumfeld.schemas.json_schema.model import Node
from blumfeld.schemas.schema import Budget


class Equality:
    """A structural equality test of JSON subschemas, which handles cycles and caches its results."""

    def __init__(self, budget: Budget) -> None:
        self._budget = budget
        self._known: dict[tuple[Node, Node], bool] = {}

    def __call__(self, first: Node, second: Node) -> bool:
        parents: dict[tuple[Node, Node], tuple[Node, Node] | None] = {(first, second): None}
        pending = [(first, second)]
        while pending:
            self._budget.spend()
            pair = pending.pop()
            if self._known.get(pair):
                continue
            children = None if pair in self._known else self._pair_children(*pair)
            if children is None:
                different: tuple[Node, Node] | None = pair
                while different is not None:
                    self._known[different] = False
                    different = parents[different]
                return False
            for child in children:
                if child not in parents:
                    parents[child] = pair
                    pending.append(child)
        self._known.update(dict.fromkeys(parents, True))
        return True

    def _pair_children(self, first: Node, second: Node) -> list[tuple[Node, Node]] | None:
        """Pair each direct subschema of `first` with the subschema at the same position in `second`.

        Return None if the two schemas differ in anything other than the contents of their subschemas.
        """
        self._budget.spend(first.size)
        if first.values != second.values:
            return None
        lengths = {keyword: len(nodes) for keyword, nodes in first.lists.items()}
        if lengths != {keyword: len(nodes) for keyword, nodes in second.lists.items()}:
            return None
        self._budget.spend(second.size + sum(len(branches) for branches, _ in first.unions))
        ours, theirs = first.children(), second.children()
        return [(child, theirs[key]) for key, child in ours.items()] if ours.keys() == theirs.keys() else None
