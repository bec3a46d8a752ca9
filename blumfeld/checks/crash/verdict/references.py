"""Compare a generated foreign key by the row that it references.

An order has the key 7 in one run and 9 in the next. In both, the `order_id` of its items reads `the row of o-1`.

Invariant: the name of a row holds no total and no generated value, so a change of a parent is not also a change of
its children.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace

from blumfeld.checks.crash.verdict.content import MAX_ANCESTORS, Content, number, place_name, with_ancestors
from blumfeld.checks.crash.verdict.ownership import Ownership

_Runs = Sequence[Sequence[Content]]


class References:
    """The generated keys of the referenced tables and the names of their rows, learned from the clean runs' effects."""

    def __init__(self, ownership: Ownership, runs: _Runs) -> None:
        self._ownership = ownership
        self._generated: set[tuple[str, str]] = set()
        self._naming_paths: dict[str, str] = {}
        runs = [with_ancestors(effects) for effects in runs]
        keys: dict[str, set[str]] = defaultdict(set)
        for reference in (reference for run in runs for row in run for reference in row.references):
            keys[reference.row.place].update(reference.paths.values())
        for place, paths in keys.items():
            tables = [[row for row in run if row.place == place] for run in runs]
            serials = {path for rows in tables for row in rows for path in row.serials}
            self._generated |= {(place, path) for path in paths if path in serials or self._varies(tables, path)}
            if naming_path := self._find_naming_path(tables):
                self._naming_paths[place] = naming_path

    def resolve(self, row: Content) -> Content:
        """Return a row in which each generated foreign key is replaced by the name of the row that it references."""
        names = {
            path: self._name(reference.row)
            for reference in row.references
            for path, key in reference.paths.items()
            if self._is_generated(reference.row, key)
        }
        return replace(row, fields={**row.fields, **names}) if names else row

    def _is_generated(self, row: Content, path: str, depth: int = MAX_ANCESTORS) -> bool:
        """Return whether a key is generated. A part of a composite key can be a foreign key itself."""
        if (row.place, path) in self._generated:
            return True
        source = next((reference for reference in row.references if path in reference.paths), None)
        return source is not None and depth > 0 and self._is_generated(source.row, source.paths[path], depth - 1)

    def _name(self, row: Content) -> str:
        parts = self._owner_id(row), row.fields.get(self._naming_paths.get(row.place, ""))
        return f"the row of {', '.join(filter(None, parts)) or place_name(row.place)}"

    def _owner_id(self, row: Content) -> str:
        return next((owner.id for owner in self._ownership.owners(row)), "")

    def _values(self, rows: Sequence[Content], path: str) -> set[tuple[str, str]]:
        return {(self._owner_id(row), row.fields.get(path, "")) for row in rows}

    def _varies(self, tables: _Runs, path: str) -> bool:
        return any(self._values(rows, path) != self._values(tables[0], path) for rows in tables[1:])

    def _find_naming_path(self, tables: _Runs) -> str | None:
        """Return the first text column that tells the rows of one owner apart, such as the SKU of an order's items."""
        rows = tables[0]
        if len(set(map(self._owner_id, rows))) == len(rows):
            return None
        for path in rows[0].fields:
            values = self._values(rows, path)
            is_text = any(number(value) is None for _, value in values)
            if is_text and len(values) == len(rows) and not self._varies(tables, path):
                return path
        return None
