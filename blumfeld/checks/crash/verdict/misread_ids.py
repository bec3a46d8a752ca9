"""Keep a time or a random byte from assigning a binary effect to the wrong input.

Binary data has no separators. `o-1` reads as `o-10` if the next byte is 0x30, and any byte can read as the ID `7`.

- `unreadable_places`: The clean runs have equally many binary effects, but read other IDs in them. Only the parts that
  are text then name the inputs.
- `reassign`: An effect has new bytes and two readings. It gets the one that agrees with the clean runs. An ID
  between the same two bytes as in a clean run has only one reading, so a repeat of `o-10` cannot hide a lost `o-1`.

Invariant: no effect is added or removed, so a run with too few or too many effects still differs from the clean runs.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from functools import cache
from typing import TYPE_CHECKING, Final

from blumfeld.checks.crash.verdict.content import Content, is_inside
from blumfeld.checks.crash.verdict.ownership import MIN_EMBEDDED_LENGTH, Ownership

if TYPE_CHECKING:
    from blumfeld.checks.crash.verdict.expectation import Cell, Cells, Expectation

MAX_DONORS: Final = 100
"""The number of cells that the search for one missing effect visits."""


def unreadable_places(ownership: Ownership, runs: Sequence[Sequence[Content]]) -> Iterator[str]:
    """Yield the places in whose binary effects the clean runs find different IDs."""
    for place in {effect.place for effect in runs[0] if effect.binary_parts}:
        first, *others = (Counter(tuple(ownership.owners(e)) for e in run if e.place == place) for run in runs)
        are_batches = sum(len(owners) > 1 for run in (first, *others) for owners in run) > len(first) / 2
        if not are_batches and any(other != first and other.total() == first.total() for other in others):
            yield place


def reassign(expectation: Expectation, actual: Cells) -> None:
    """Move ambiguous effects to cells that lack one, and out of cells in which they would be unexpected."""
    clean = expectation.clean
    known = {tuple(effect.undecoded.values()) for effects in clean.values() for effect in effects}

    @cache
    def clean_contexts(cell: Cell) -> set[bytes]:
        return {context for effect in clean.get(cell, ()) for context in _id_contexts(effect, cell)}

    def doubtful(cell: Cell) -> list[Content]:
        effects = () if cell.stream in expectation.batches else actual[cell]
        new = (e for e in effects if e.binary_parts and tuple(e.undecoded.values()) not in known)
        return [e for e in new if _id_contexts(e, cell).isdisjoint(clean_contexts(cell))]

    def surplus(cell: Cell) -> int:
        return len(actual.get(cell, ())) - len(clean.get(cell, ()))

    def move(effect: Content, source: Cell, target: Cell) -> None:
        actual[source].remove(effect)
        actual.setdefault(target, []).append(effect)

    def fill(target: Cell, visited: set[Cell]) -> bool:
        """Take an effect from a cell that can spare it, or that can replace it in the same way."""
        for source in list(actual):
            if source not in visited and len(visited) <= MAX_DONORS:
                candidates = (e for e in doubtful(source) if _may_belong(expectation, e, source, target))
                if effect := max(candidates, key=lambda e: _spells(e, target), default=None):
                    visited.add(source)
                    if surplus(source) > 0 or fill(source, visited):
                        move(effect, source, target)
                        return True
        return False

    if not any(surplus(cell) > 0 and doubtful(cell) for cell in actual):
        return
    for cell in clean:
        for _ in range(-surplus(cell)):
            fill(cell, {cell})
    for cell in list(actual):
        for effect in doubtful(cell):
            if surplus(cell) > 0 and not _with_same_text(expectation, effect, cell):
                targets = (other for other in clean if _may_belong(expectation, effect, cell, other))
                if target := next(targets, None):
                    move(effect, cell, target)


def _may_belong(expectation: Expectation, effect: Content, source: Cell, target: Cell) -> bool:
    """Return whether the ID of an effect in `source`, or that of a clean effect in `target`, may be misread."""
    if source.place != target.place:
        return False
    if source.owner and target.owner and source.stream == target.stream:
        shorter, longer = sorted((source.owner.id, target.owner.id), key=len)
        if len(shorter) >= MIN_EMBEDDED_LENGTH and shorter not in longer:
            return False
    alike = _with_same_text(expectation, effect, target)
    return any(_spells(effect, target) or _spells(clean, source) for clean in alike)


def _with_same_text(expectation: Expectation, effect: Content, cell: Cell) -> list[Content]:
    """Return the clean effects of a cell that differ from an effect only in binary parts."""
    return [
        clean
        for clean in expectation.clean.get(cell, ())
        if all(is_inside(path, effect.binary_parts) for path in expectation.changes(cell, clean, effect))
    ]


def _id_contexts(effect: Content, cell: Cell) -> set[bytes]:
    """Return each occurrence of a cell's ID in the binary parts of an effect, with the byte on either side."""
    if cell.owner is None:
        return set()
    pattern = re.escape(cell.owner.id.encode(errors="replace"))
    return {
        match.string[max(match.start() - 1, 0) : match.end() + 1]
        for part in effect.binary_parts
        for match in re.finditer(pattern, effect.undecoded[part], re.IGNORECASE)
    }


def _spells(effect: Content, cell: Cell) -> bool:
    texts = (effect.undecoded[part].decode(errors="replace").lower() for part in effect.binary_parts)
    return cell.owner is not None and any(cell.owner.id in text for text in texts)
