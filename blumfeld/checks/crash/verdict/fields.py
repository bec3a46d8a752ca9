"""Classify the fields of one stream of effects, from the values that they have in the clean runs.

A Protobuf default is compared like any other value. It says nothing about how a field is generated, so it is left out
when the field is classified, and it counts as empty if the field is masked.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from typing import Final, NamedTuple

from blumfeld.checks.crash.verdict.content import EMPTY, Content, is_inside, number
from blumfeld.checks.crash.verdict.ownership import Owner

DAY_S: Final = 86_400
MIN_ROW_NUMBERS: Final = 3
MASK: Final = "*"
_DATE: Final = re.compile(r"\d{4}-\d\d-\d\d")

_Values = Sequence[tuple[Owner | None, str]]


class Effect(NamedTuple):
    """An effect with its owner."""

    content: Content
    owner: Owner | None


class Fields:
    """The paths of a stream's fields, by how they are compared.

    Attributes:
        masked: The fields that vary without a fault, such as generated IDs and times.
        unchecked: The masked fields that seem to depend on the inputs, so that the mask could hide a bug.
        copied: The fields that always repeat a value of one of the owner's inputs.
        ignored: The fields that the user has left out.
        binary_parts: The keys, values and headers that are not always text.
        varying_parts: Those of them whose bytes vary without a fault. Their text can still be equal by chance.
    """

    def __init__(
        self, runs: Sequence[Sequence[Effect]], inputs: Sequence[Content], now_s: float, ignored: Sequence[str] = ()
    ) -> None:
        self._inputs, self.ignored = inputs, ignored
        self.masked: set[str] = set()
        self.unchecked: set[str] = set()
        self.copied: set[str] = set()
        self._always_set: set[str] = set()
        self._stable: set[tuple[str, str]] = set()
        """The paths and values that are compared although their column is masked, as for two tables in one probe."""
        columns: dict[str, list[list[tuple[Owner | None, str]]]] = defaultdict(lambda: [[] for _ in runs])
        for position, effects in enumerate(runs):
            for content, owner in effects:
                for path, value in content.fields.items():
                    if path not in content.omitted:
                        columns[path][position].append((owner, value))
        path_counts = [Counter(path for effect in effects for path in effect.content.fields) for effects in runs]
        self._omitted_by_chance = _omitted_by_chance(runs)
        self._known = set(columns) | (path_counts[0].keys() - self._omitted_by_chance)
        self._serials = {path for effects in runs for effect in effects for path in effect.content.serials}
        self._has_varying_paths = any(counts != path_counts[0] for counts in path_counts)
        for path, values in columns.items():
            if not is_selected(path, ignored):
                self._classify(path, values, now_s)
        self.binary_parts = {part for effects in runs for effect in effects for part in effect.content.binary_parts}
        self.varying_parts = {part for part in self.binary_parts if _has_varying_bytes(runs, part)}
        self.unchecked = {path for path in self.unchecked if not is_inside(path, self.binary_parts)}
        # Random bytes break into other words each time, so the position of a word means nothing.
        is_binary = any("\ufffd" in effect.content.text for effects in runs for effect in effects)
        self._is_opaque = is_binary and any(path.startswith("value") for path in self.masked)
        if self._is_opaque:
            self.masked = {path for path in self.masked if not path.startswith("value")} | {"value"}
            self.unchecked &= self.masked

    def compared(self, content: Content) -> dict[str, str]:
        """Return the fields of an effect that are compared. A masked field only shows whether it has a value."""
        fields = {}
        for path, value in content.fields.items():
            if is_selected(path, self.ignored) or (self._is_opaque and path.startswith("value")):
                continue
            if path in content.omitted and (path in self.masked or path in self._omitted_by_chance):
                continue
            if (path, value) in self._stable:
                fields[path] = value
            elif path in self._always_set:
                fields[path] = value if value in EMPTY else MASK
            elif path not in self.masked and (path in self._known or not self._has_varying_paths):
                fields[path] = value
        return fields

    def _classify(self, path: str, runs: Sequence[_Values], now_s: float) -> None:
        if path in self._serials:  # small numbers can equal an input's quantities by chance
            self.masked.add(path)
            self._always_set.add(path)
            return
        values = [item for run in runs for item in run]
        is_copied = all(self._is_from_input(owner, value) for owner, value in values)
        is_generated = not is_copied and (any(is_now(value, now_s) for _, value in values) or _is_serial(runs[0]))
        if is_copied:
            self.copied.add(path)
        if not is_generated and all(Counter(run) == Counter(runs[0]) for run in runs):
            return
        self.masked.add(path)
        # A row number that starts at 0 is omitted equally often in each run, for whichever input comes first.
        is_steady = path not in self._omitted_by_chance or (is_generated and len(set(map(len, runs))) == 1)
        if is_steady and not self._has_varying_paths and all(value not in EMPTY for _, value in values):
            self._always_set.add(path)
        if not is_generated and (is_copied or self._may_be_state(runs)):
            self.unchecked.add(path)
        elif not self._has_varying_paths:
            self._keep_stable_values(path, runs, now_s)

    def _keep_stable_values(self, path: str, runs: Sequence[_Values], now_s: float) -> None:
        """Go on comparing a masked column in which every owner has a stable value beside a varying one."""
        stable = {item for item in set(runs[0]).intersection(*runs) if not is_now(item[1], now_s)}
        varying = {item[1] for run in runs for item in run if item not in stable}
        owners = {owner for owner, _ in runs[0]}
        if not varying or len(owners) < MIN_ROW_NUMBERS or {owner for owner, _ in stable} != owners:
            return
        has_numbers = any(number(value) is not None and not is_now(value, now_s) for value in varying)
        if any(value in varying or (has_numbers and number(value) is not None) for _, value in stable):
            self.unchecked.add(path)
        else:
            self._stable.update((path, value) for _, value in stable)

    def _may_be_state(self, runs: Sequence[_Values]) -> bool:
        """Return whether a varying field holds the text of other inputs, or a number that several inputs make up."""
        values = [(owner, value) for run in runs for owner, value in run if value not in EMPTY]
        if any(number(value) is None for _, value in values):
            return all(self._is_from_input(None, value) for _, value in values)
        is_process_id = all(len(run) > 1 and len({value for _, value in run}) == 1 for run in runs)
        # A running total begins with an input's own amount. A running count has the same values in every order.
        is_total = all(
            any(len(value) > 1 and self._is_from_input(owner, value) for owner, value in run) for run in runs
        )
        counts = [Counter(value for _, value in run) for run in runs]
        is_count = counts[0]["1"] > 1 and all(count == counts[0] for count in counts)
        return not is_process_id and (is_total or is_count or any(not owner or owner.is_shared for owner, _ in values))

    def _is_from_input(self, owner: Owner | None, value: str) -> bool:
        inputs = self._inputs if owner is None else [self._inputs[index] for index in owner.inputs]
        return any(value.lower() in content.phrases for content in inputs)


def _has_varying_bytes(runs: Sequence[Sequence[Effect]], part: str) -> bool:
    first, *others = (Counter((owner, content.undecoded.get(part)) for content, owner in effects) for effects in runs)
    return any(other != first for other in others)


def _omitted_by_chance(runs: Sequence[Sequence[Effect]]) -> set[str]:
    """Return the paths that have their default for other inputs in each run, such as a duration that is often 0."""
    counts = [Counter((path, owner) for content, owner in effects for path in content.omitted) for effects in runs]
    return {path for count in counts for (path, _), _ in count.items() ^ counts[0].items()}


def is_selected(path: str, names: Iterable[str]) -> bool:
    """Return whether a field is one of the named ones, or lies inside one. A name may leave out `value.`."""
    return any(f"{path}.".startswith((f"{name}.", f"value.{name}.")) for name in names)


def is_now(value: str, now_s: float) -> bool:
    """Return whether a value looks like the current time. Two clean runs can share a minute or a day."""
    if (found := number(value)) is not None:
        return any(abs(float(found) / unit - now_s) < DAY_S for unit in (1, 1e3, 1e6, 1e9))
    days = (datetime.fromtimestamp(now_s + shift, UTC).date().isoformat() for shift in (-DAY_S, 0, DAY_S))
    return bool(dates := _DATE.findall(value)) and any(day in dates for day in days)


def _is_serial(column: _Values) -> bool:
    """Return whether a column holds consecutive row numbers, which a database may skip after a redelivery."""
    owners = [owner for owner, value in column if owner and value.isdecimal() and number(value)]
    if len(owners) < max(MIN_ROW_NUMBERS, len(column)):
        return False
    numbers = sorted(int(value) for _, value in column)
    is_count = all(owner and len(owner.inputs) == int(value) for owner, value in column)
    could_be_totals = is_count or (numbers[0] > 1 and any(owner.is_shared for owner in owners))
    return numbers == list(range(numbers[0], numbers[0] + len(numbers))) and not could_be_totals
