"""Learn a service's effects from clean runs, and compare the effects of other runs with them. This module does no I/O.

Invariants:
- An effect is missing only if nothing took its place. An effect with other content is changed, and never lost.
- Effects that differ in number between the clean runs are not compared, and are listed in `unstable`.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Final, NamedTuple

from blumfeld.checks.crash.verdict.content import PROBE, Content, number
from blumfeld.checks.crash.verdict.ownership import Owner, Ownership

DAY_S: Final = 86_400
MIN_ROW_NUMBERS: Final = 3
_DATE: Final = re.compile(r"\d{4}-\d\d-\d\d")


class Effect(NamedTuple):
    """An effect with its owner."""

    content: Content
    owner: Owner | None

    @property
    def stream(self) -> tuple[str, bool]:
        """The place, and whether the effect has an owner. Heartbeats in a topic must not hide its other records."""
        return self.content.place, self.owner is not None


_Identity = tuple[str, Owner | None, frozenset[tuple[str, str]]]


@dataclass(slots=True)
class Difference:
    """How the effects of a run differ from the clean ones. Each pair holds the clean effect and the actual one."""

    missing: list[Effect] = field(default_factory=list)
    repeated: list[Effect] = field(default_factory=list)
    raised: list[tuple[Effect, Effect]] = field(default_factory=list)
    """The effects in which only numbers differ, and all of those have grown."""
    changed: list[tuple[Effect, Effect]] = field(default_factory=list)
    new: list[Effect] = field(default_factory=list)
    """The effects that have no counterpart in the clean runs, such as dead letters."""


class Expectation:
    """The effects of the service for all inputs.

    Args:
        inputs: The input records.
        idle: The effects that existed before the service had any input.
        first: The effects at the end of the first clean run.
    """

    def __init__(self, inputs: Sequence[Content], idle: Sequence[Content], first: Sequence[Content]) -> None:
        self._input_count = len(inputs)
        self._idle_lines = {content.text for content in idle if content.place == PROBE}
        self._ownership = Ownership(inputs, [content for content in first if content.text not in self._idle_lines])
        self.tables: set[tuple[str, bool]] = set()
        """The streams of which only the last record for each key is compared."""
        self.masks: set[tuple[str, str]] = set()
        self.unstable: set[tuple[str, bool]] = set()
        # A record that names no input may be a heartbeat or a notice of a start or a stop.
        anonymous = Counter(c.place for c in first if c.place != PROBE and self._ownership.owner(c) is None)
        self._ignored = {(place, False) for place, count in anonymous.items() if count == 1}
        self._busy_places = {content.place for content in idle} - {PROBE}
        self._ignored.update((place, False) for place in self._busy_places)
        self._first = first
        self._mentions = {(c.place, index) for c in first for index in self._ownership.mentioned(c)}
        self.effects = self.select(first)

    def confirm(self, second: Sequence[Content], now_s: float) -> None:
        """Mask the fields that differ in a second clean run, and drop the streams whose effects differ in number."""
        self._first, second = self._without_repeats(self._first, second), self._without_repeats(second, self._first)
        for treatment in self.tables, self.unstable:
            runs = [Counter((e.stream, e.owner) for e in self.select(run)) for run in (self._first, second)]
            treatment.update(stream for stream, _ in (runs[0] - runs[1]) + (runs[1] - runs[0]))
        self.effects, others = self.select(self._first), self.select(second)
        columns: dict[tuple[str, str], tuple[list[tuple[Owner | None, str]], ...]] = defaultdict(lambda: ([], []))
        for index, effects in enumerate((self.effects, others)):
            for content, owner in effects:
                for path, value in content.fields.items():
                    columns[content.place, path][index].append((owner, value))
        for column, (ones, twos) in columns.items():
            values = [value for _, value in ones]
            if Counter(ones) != Counter(twos) or any(_is_now(value, now_s) for value in values) or _is_serial(ones):
                self.masks.add(column)
        difference = self.compare(second, range(self._input_count))
        self.unstable.update(clean.stream for clean, _ in (*difference.changed, *difference.raised))
        self.unstable.update(effect.stream for effect in difference.missing)
        for stream in {effect.stream for effect in self.effects if not effect.owner and effect.content.place != PROBE}:
            alike = [self._identity(effect) for effect in self.effects if effect.stream == stream]
            if len(set(alike)) == 1 and (len(alike) == 1 or any(effect.owner for effect in self.effects)):
                self._ignored.add(stream)
        self.effects = self.select(self._first)

    def _without_repeats(self, contents: Sequence[Content], others: Sequence[Content]) -> list[Content]:
        """Drop the effects that a single input has more often than in another run, as after a rebalance."""
        allowed, kept = Counter((c.place, self._ownership.owner(c)) for c in others), []
        known = set(allowed)
        for content in contents:
            key = content.place, (owner := self._ownership.owner(content))
            allowed[key] -= 1
            if allowed[key] >= 0 or key not in known or owner is None or len(owner.inputs) > 1:
                kept.append(content)
        return kept

    @property
    def caused(self) -> list[Effect]:
        """The effects that the inputs cause, without the lines that the probe printed before."""
        return [effect for effect in self.effects if effect.content.text not in self._idle_lines]

    def inputs_of(self, effect: Effect) -> Sequence[int]:
        """Return the inputs that an effect may depend on."""
        return range(self._input_count) if effect.owner is None else effect.owner.inputs

    def compare(self, contents: Sequence[Content], fed: Collection[int]) -> Difference:
        """Compare a run's effects with the clean effects of the inputs in `fed`."""
        result, actual = Difference(), self.select(contents)
        clean = Counter(map(self._identity, self.effects))
        unmatched, spare = Counter(clean), defaultdict[str, list[Effect]](list)
        for effect in actual:
            identity = self._identity(effect)
            unmatched[identity] -= 1
            if identity not in clean:
                spare[effect.content.place].append(effect)
            elif unmatched[identity] < 0 and (effect.owner is not None or clean[identity] == 1):
                result.repeated.append(effect)
        absent = []
        for effect in self.effects:
            if unmatched[identity := self._identity(effect)] > 0 and all(i in fed for i in self.inputs_of(effect)):
                unmatched[identity] -= 1
                absent.append(effect)
        known = {(effect.content.place, effect.owner) for effect in self.effects if effect.owner is not None}
        for effect in absent:
            place, candidates = effect.content.place, spare[effect.content.place]
            eligible = (e for e in candidates if e.owner == effect.owner or (place, e.owner) not in known)
            other = min(eligible, key=lambda e: (e.owner != effect.owner, len(self.changes(effect, e))), default=None)
            if other is None:
                result.missing.append(effect)
            else:
                candidates.remove(other)
                (result.raised if self._is_raised(effect, other) else result.changed).append((effect, other))
        for effect in (effect for effects in spare.values() for effect in effects):
            # A running total that counts a record twice is written once more, with a higher value.
            originals = (e for e in self.effects if e.owner is not None and e.owner == effect.owner)
            original = next((e for e in originals if e.stream == effect.stream and self._is_raised(e, effect)), None)
            if original is None:
                result.new.append(effect)
            else:
                result.raised.append((original, effect))
        return result

    def diverted(self, contents: Iterable[Content]) -> dict[int, str]:
        """Return the inputs that are mentioned in a place where no clean run mentioned them, each with that place."""
        mentions = ((content.place, index) for content in contents for index in self.mentioned(content))
        return {index: place for place, index in mentions if (place, index) not in self._mentions}

    def anonymous(self, contents: Iterable[Content]) -> list[str]:
        """Return the place of each effect that names no input and exceeds the number of those in a clean run."""
        found, clean = (Counter(c.place for c in run if not self.mentioned(c)) for run in (contents, self._first))
        return [place for place in (found - clean).elements() if place not in self._busy_places]

    def mentioned(self, content: Content) -> set[int]:
        """Return the inputs whose IDs appear anywhere in an effect."""
        return self._ownership.mentioned(content)

    def select(self, contents: Sequence[Content]) -> list[Effect]:
        """Return the effects that are compared."""
        selected: dict[object, Effect] = {}
        for position, content in enumerate(contents):
            effect = Effect(content, self._ownership.owner(content))
            if effect.stream not in self._ignored and effect.stream not in self.unstable:
                key = frozenset(item for item in content.fields.items() if item[0].startswith("key"))
                selected[(effect.stream, key) if key and effect.stream in self.tables else position] = effect
        return list(selected.values())

    def _identity(self, effect: Effect) -> _Identity:
        place, fields = effect.content.place, effect.content.fields
        return place, effect.owner, frozenset(item for item in fields.items() if (place, item[0]) not in self.masks)

    def changes(self, clean: Effect, actual: Effect) -> dict[str, str]:
        """Return the unmasked fields in which an effect differs, with their actual values."""
        paths = {path for path, _ in self._identity(clean)[2] ^ self._identity(actual)[2]}
        return {path: actual.content.fields.get(path, "") for path in paths}

    def _is_raised(self, clean: Effect, actual: Effect) -> bool:
        paths = self.changes(clean, actual)
        pairs = [[number(effect.content.fields.get(path, "")) for effect in (clean, actual)] for path in paths]
        # A field that is zero in clean runs is a duration or a count of errors rather than a total.
        return bool(pairs) and all(before and after and after / before > 1 for before, after in pairs)


def _is_now(value: str, now_s: float) -> bool:
    """Return whether a value looks like the current time. Two clean runs can share a minute or a day."""
    if (found := number(value)) is not None:
        return any(abs(float(found) / unit - now_s) < DAY_S for unit in (1, 1e3, 1e6, 1e9))
    days = {datetime.fromtimestamp(now_s + shift, UTC).date().isoformat() for shift in (-DAY_S, 0, DAY_S)}
    return not days.isdisjoint(_DATE.findall(value))


def _is_serial(column: Sequence[tuple[Owner | None, str]]) -> bool:
    """Return whether a column holds consecutive row numbers, which a database may skip after a redelivery."""
    owners = [owner for owner, value in column if owner and owner.id != value and value.isdecimal() and number(value)]
    if len(owners) < max(MIN_ROW_NUMBERS, len(column)):
        return False
    numbers = sorted(int(value) for _, value in column)
    could_be_totals = numbers[0] > 1 and any(len(owner.inputs) > 1 for owner in owners)
    return numbers == list(range(numbers[0], numbers[0] + len(numbers))) and not could_be_totals
