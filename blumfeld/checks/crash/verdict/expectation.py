"""Learn a service's effects from its clean runs, and list how the effects of another run differ from them.

A *cell* holds the effects of one owner in one place, such as the invoices of an order or the row of a customer. A
*stream* is the cells of a place whose owners come from the same input field, or the place's effects without an owner.

A cell is *shared* if several inputs have its ID. This module and `fields.py` choose how to compare the cells from what
the clean runs show:

- `_classify`: A field varies, or holds the time or a row number. Treatment: it is masked, but must still have a value.
  Example: `created_at`, a UUID.
- `_may_be_state`: A varying field holds values of the inputs, or a number of several inputs. Treatment: not checked.
  Example: a status ends as `paid` in one run and as `sent` in the other.
- `_batched`: Records name several inputs. Treatment: each input must be named, wherever the batches are cut. Example:
  `{"orders": ["o-1", "o-2"]}`.
- `_is_table`: The updates of a key differ. Treatment: only the last record is compared. Example: the totals of `ana`
  are 5, 12 in one run, and only 12 in the other.
- `_have_same_cells`: Other effects differ. Treatment: not checked. Example: only one run has an alert for `o-6`.
- `_is_notice`: Records name no input, and precede the input or occur once. Treatment: they are heartbeats or notices,
  and get a note. Example: `{"status": "started"}`.

Invariant: whatever the clean runs disagree about is masked, or is listed in `not_checked`.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import NamedTuple

from blumfeld.checks.crash.verdict.content import Content, has_rows, is_inside, is_topic, number, place_name
from blumfeld.checks.crash.verdict.fields import Effect, Fields
from blumfeld.checks.crash.verdict.misread_ids import reassign, unreadable_places
from blumfeld.checks.crash.verdict.ownership import Column, Owner, Ownership
from blumfeld.checks.crash.verdict.record import RunRecord
from blumfeld.checks.crash.verdict.references import References

Stream = tuple[str, Column | None]


class Cell(NamedTuple):
    """A place, and the owner of some of its effects."""

    place: str
    owner: Owner | None

    @property
    def stream(self) -> Stream:
        return self.place, self.owner.column if self.owner else None

    @property
    def is_shared(self) -> bool:
        """Whether the effects may depend on several inputs."""
        return self.owner is None or self.owner.is_shared


Cells = dict[Cell, list[Content]]


@dataclass(slots=True)
class Difference:
    """How one cell of a run differs from the clean runs.

    Attributes:
        absent: The clean effects that the run lacks.
        unexpected: The run's effects that equal no clean effect.
        repeated: The further copies of clean effects.
    """

    cell: Cell
    clean: Sequence[Content]
    actual: Sequence[Content]
    absent: list[Content] = field(default_factory=list)
    unexpected: list[Content] = field(default_factory=list)
    repeated: list[Content] = field(default_factory=list)

    @property
    def shortage(self) -> int:
        """The number of absent effects that nothing has replaced. It is negative if there are additional ones."""
        return len(self.absent) - len(self.unexpected)


class Expectation:
    """The effects of the service for all inputs.

    Args:
        runs: The clean runs. The first one has `idle`.
        ignored_fields: The values of `--ignore-field`.

    Attributes:
        batches: The streams of batch records, of which only the IDs are compared.
        tables: The streams of which only the last record of each key is compared.
        heartbeats: The streams of records that name no input, and began before any input.
        not_checked: What cannot be compared, and why.
    """

    def __init__(self, runs: Sequence[RunRecord], ignored_fields: Sequence[str] = ()) -> None:
        self.runs, self._ignored_fields, first = runs, ignored_fields, runs[0]
        self.inputs = [first.fed[index].content for index in sorted(first.fed)]
        idle_rows = [content for content in first.idle if has_rows(content.place)]
        self._idle_texts, final_texts = set(map(str, idle_rows)), set(map(str, first.effects))
        written = [content for content in first.effects if str(content) not in self._idle_texts]
        replaced = [row for row in idle_rows if str(row) not in final_texts]
        snapshots = [snapshot for run in runs[:2] for snapshot in run.snapshots]
        self.ownership = Ownership(self.inputs, written + replaced, snapshots)
        if unreadable := set(unreadable_places(self.ownership, [run.effects for run in runs])):
            self.ownership = Ownership(self.inputs, written + replaced, snapshots, unreadable)
        self._references = References(self.ownership, [run.effects for run in runs])
        self.heartbeats: set[Stream] = {(c.place, None) for c in first.idle if not has_rows(c.place)}
        self.batches = {stream for run in runs for stream in self._batched(run.effects)}
        self.tables: set[Stream] = set()
        self._unstable: set[Stream] = set()
        self.fields: dict[Stream, Fields] = {}
        self.not_checked: list[str] = []
        self.clean: Cells = {}
        everything = [self.cells(run.effects) for run in runs]
        for stream in dict.fromkeys(cell.stream for cells in everything for cell in cells):
            self._learn(stream, [{c: found for c, found in run.items() if c.stream == stream} for run in everything])
        self.idle = self.cells(idle_rows)

    # --- What the clean runs show ---

    @cached_property
    def caused(self) -> list[Effect]:
        """The effects that the inputs cause, and the rows that they remove. Counters beside them are left out."""
        effects: list[Effect] = []
        for cell in self.clean | self.idle:
            after, before = self.clean.get(cell, []), self.idle.get(cell, [])
            changed = [content for content in after if str(content) not in self._idle_texts]
            effects += (Effect(content, cell.owner) for content in changed or before[len(after) :])
        named = {index for _, owner in effects if owner for index in owner.inputs}
        unnamed = {cell.place for cell in self.clean if cell.owner is None and self._is_one_per_input(cell, len(named))}
        return [effect for effect in effects if effect.owner or effect.content.place in unnamed or not named]

    def _is_one_per_input(self, cell: Cell, input_count: int) -> bool:
        """Return whether a topic has a record with a text of its own for each input, unlike a counter."""
        texts = {tuple(v for v in self.compared(cell, c).values() if number(v) is None) for c in self.clean[cell]}
        return not has_rows(cell.place) and len(texts) == input_count

    def is_counter(self, cell: Cell) -> bool:
        """Return whether a cell's effects name no input, and other effects stand for the inputs."""
        return cell.owner is None and all(owner or content.place != cell.place for content, owner in self.caused)

    @cached_property
    def constants(self) -> set[tuple[Stream, str]]:
        """The streams and paths of the fields to which the service always gives the same value."""
        values: dict[tuple[Stream, str], set[str]] = defaultdict(set)
        snapshots = (self.cells(snapshot.effects) for run in self.runs for snapshot in run.snapshots)
        # Only a shared cell has earlier values. A snapshot of any other can show work in progress.
        earlier = (item for cells in snapshots for item in cells.items() if item[0].is_shared)
        for cell, contents in (*self.clean.items(), *earlier):
            for content in (content for content in contents if not self.is_initial(cell, content)):
                for path, value in self.compared(cell, content).items():
                    values[cell.stream, path].add(value)
        return {key for key, found in values.items() if len(found) == 1}

    def inputs_of(self, cell: Cell) -> Sequence[int]:
        """Return the inputs that a cell belongs to."""
        return range(len(self.inputs)) if cell.owner is None else cell.owner.inputs

    def compared(self, cell: Cell, content: Content) -> dict[str, str]:
        """Return the fields of an effect that are compared."""
        return self.fields[cell.stream].compared(content) if cell.stream in self.fields else dict(content.fields)

    def changes(self, cell: Cell, one: Content, other: Content) -> set[str]:
        """Return the paths of the compared fields in which two effects differ."""
        return {path for path, _ in self.compared(cell, one).items() ^ self.compared(cell, other).items()}

    def nearest(self, cell: Cell, effect: Content, others: Sequence[Content]) -> Content:
        """Return the last of the other effects that differs least from an effect."""
        return min(reversed(others), key=lambda other: len(self.changes(cell, effect, other)))

    def is_initial(self, cell: Cell, row: Content) -> bool:
        """Return whether a row is as it was before any input."""
        return (cell, frozenset(self.compared(cell, row).items())) in self._initial_rows

    @cached_property
    def _initial_rows(self) -> set[tuple[Cell, frozenset[tuple[str, str]]]]:
        return {(cell, frozenset(self.compared(cell, row).items())) for cell, rows in self.idle.items() for row in rows}

    # --- Comparing ---

    def cells(self, effects: Iterable[Content], batches: Collection[Stream] = ()) -> Cells:
        """Sort the effects that are compared into their cells. A batch record belongs to each input that it names."""
        cells: Cells = defaultdict(list)
        for content in effects:
            named = self._named_cells(content)
            stream = named[0].stream
            if stream not in self.heartbeats and stream not in self._unstable:
                for cell in named if stream in self.batches or stream in batches else named[:1]:
                    cells[cell].append(self._references.resolve(content))
        for stream in self.tables:
            updates = {cell: cells.pop(cell) for cell in list(cells) if cell.stream == stream}
            cells.update(_last_of_each_key(updates))
        return dict(cells)

    def differences(self, effects: Sequence[Content]) -> Iterator[Difference]:
        """Yield the cells in which a run's effects differ from the clean ones."""
        # The batches of the clean runs may all have had one input.
        batches = self.batches | (self._batched(effects) - self._cross_references)
        actual = self.cells(effects, batches)
        reassign(self, actual)
        for cell in self.clean | actual:
            found = Difference(cell, self.clean.get(cell, []), actual.get(cell, []))
            if cell.stream in batches and found.clean:
                found.absent += [] if found.actual else found.clean[:1]
                found.repeated += found.actual[1:] if cell.stream not in self._overlapping else []
            else:
                self._match(found)
            if found.absent or found.unexpected or found.repeated:
                yield found

    def _match(self, found: Difference) -> None:
        def identity(content: Content) -> frozenset[tuple[str, str]]:
            return frozenset(self.compared(found.cell, content).items())

        unmatched = Counter(map(identity, found.clean))
        for content in found.actual:
            if (key := identity(content)) not in unmatched:
                found.unexpected.append(content)
            elif unmatched[key]:
                unmatched[key] -= 1
            else:
                found.repeated.append(content)
        for content in found.clean:
            if unmatched[key := identity(content)]:
                unmatched[key] -= 1
                found.absent.append(content)

    def _named_cells(self, content: Content) -> list[Cell]:
        return [Cell(content.place, owner) for owner in self.ownership.owners(content)] or [Cell(content.place, None)]

    def _batched(self, effects: Iterable[Content]) -> set[Stream]:
        """Return the streams in which an input has no effect of its own, but shares one with other inputs."""
        named = [self._named_cells(content) for content in effects]
        own = {cells[0] for cells in named}
        return {cell.stream for cells in named for cell in cells if cell not in own}

    @cached_property
    def _cross_references(self) -> set[Stream]:
        """The streams whose clean effects name other inputs too, such as the previous order."""
        return {cells[0].stream for cells in map(self._named_cells, self.runs[0].effects) if len(cells) > 1}

    @cached_property
    def _overlapping(self) -> set[Stream]:
        """The streams in which an ID can appear more than once without a fault."""
        cells = (item for run in self.runs for item in self.cells(run.effects).items())
        return {cell.stream for cell, contents in cells if cell.is_shared or len(contents) > 1}

    # --- Learning ---

    def _learn(self, stream: Stream, runs: list[Cells]) -> None:
        name = place_name(stream[0])
        if stream not in self.batches and self._is_table(stream, runs):
            self.tables.add(stream)
            runs = [_last_of_each_key(cells) for cells in runs]
        if not _have_same_cells(runs, are_batches=stream in self.batches):
            self._unstable.add(stream)
            what = f"the effects in {name}" + " that name no input" * (stream[1] is None)
            self.not_checked.append(f"{what} differ between runs without faults, and are not compared")
            return
        clean = {cell: min((cells[cell] for cells in runs), key=len) for cell in runs[0]}
        if stream in self.batches:
            if has_rows(stream[0]) or any(cell.is_shared or len(found) > 1 for cell, found in clean.items()):
                self.not_checked.append(
                    f"the effects in {name} list several IDs, so only the presence of these is compared"
                )
        elif stream[1] is None and is_topic(stream[0]) and self._is_notice(stream, runs):
            self.heartbeats.add(stream)
            return
        else:
            self.fields[stream] = fields = self._fields(stream, runs)
            is_untouched = all(str(content) in self._idle_texts for found in runs[0].values() for content in found)
            if (paths := ", ".join(sorted(fields.unchecked))) and not is_untouched:  # such as a table of migrations
                self.not_checked.append(f"{paths} in {name} seems to depend on the inputs, but varies without a fault")
        self.clean |= clean

    def _fields(self, stream: Stream, runs: Sequence[Cells]) -> Fields:
        cells = [cell for cell in runs[0] if len({len(run[cell]) for run in runs}) == 1] or list(runs[0])
        effects = [[Effect(content, cell.owner) for cell in cells for content in run[cell]] for run in runs]
        return Fields(effects, self.inputs, self.runs[0].ended_s, ignored_in(stream[0], self._ignored_fields))

    def _is_table(self, stream: Stream, runs: Sequence[Cells]) -> bool:
        """Return whether a topic holds updates of keys, whose last values agree better than the earlier ones."""
        is_keyed = all(content.key for cells in runs for contents in cells.values() for content in contents)
        if not is_keyed or not any(cell.is_shared for cell in runs[0]):
            return False
        if not _have_same_cells(runs):
            return True
        last = [_last_of_each_key(cells) for cells in runs]
        if not _have_same_cells(last):
            return False
        of_last, masked = self._fields(stream, last), self._fields(stream, runs).masked
        agreeing = (path for path in masked - of_last.masked if not is_inside(path, of_last.varying_parts))
        return of_last.masked < masked and any(agreeing)

    def _is_notice(self, stream: Stream, runs: Sequence[Cells]) -> bool:
        """Return whether a topic has only one record, or one key, and no number that could come from the inputs."""
        (contents,) = runs[0].values()
        values = self._fields(stream, runs).compared(contents[0]).values()
        return len(contents) == 1 and not (stream in self.tables and any(value[-1:].isdigit() for value in values))


def ignored_in(place: str, ignored_fields: Iterable[str]) -> list[str]:
    """Return the names that apply to a place, among values of `--ignore-field` in the form `[PLACE:]NAME`."""
    return [text.removeprefix(f"{place_name(place).rpartition(' ')[2]}:") for text in ignored_fields]


def _have_same_cells(runs: Sequence[Cells], *, are_batches: bool = False) -> bool:
    """Return whether the runs agree on their cells. A rebalance can repeat the effects of a single input."""
    sizes = [{c: len(found) if c.is_shared and not are_batches else 1 for c, found in run.items()} for run in runs]
    return all(size == sizes[0] for size in sizes)


def _last_of_each_key(cells: Cells) -> Cells:
    return {cell: list({content.key: content for content in contents}.values()) for cell, contents in cells.items()}
