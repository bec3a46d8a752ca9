"""Summarise a run in a few lines: what the crash test did, and what the service did in between. No I/O."""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Sequence
from typing import Final

from blumfeld.checks.events import offsets
from blumfeld.control.evidence.events import NO_RESPONSE, Commit, End, Event, Read, Write
from blumfeld.env.printable import counted

MAX_LINES: Final = 16
LINES_BEFORE_FAULT: Final = 4
LAST_LINES: Final = 3


def timeline(
    notes: Sequence[tuple[int, str]],
    events: Sequence[Event],
    input_topics: Collection[str],
    fault: tuple[int, str] | None,
) -> list[str]:
    """Return the lines, each with its time since the first. Each note is a time in milliseconds and a text.

    A long timeline keeps the lines around the note `fault`, and its end.
    """
    notes = sorted(notes, key=lambda note: note[0])
    times = [at_ms for at_ms, _ in notes]
    between: dict[int, list[Event]] = defaultdict(list)
    committed: dict[tuple[str, str, int], int] = {}
    for event in events:
        if isinstance(event, Commit) and not event.error and not event.transactional_id:
            if committed.get(key := (event.group, event.topic, event.partition), 0) == event.offset:
                continue  # automatic commits repeat unchanged offsets
            committed[key] = event.offset
        between[bisect_right(times, event.at_ms) - 1].append(event)
    entries = []
    for index, note in enumerate(notes):
        entries += [note, *sorted(_summaries(between[index], input_topics), key=lambda entry: entry[0])]
    lines = [f"{(at_ms - times[0]) / 1000:5.1f} s  {text}" for at_ms, text in entries]
    early = min(entries.index(fault) - LINES_BEFORE_FAULT, len(lines) - MAX_LINES) if fault else 0
    if early > 1:
        lines[:early] = [f"{'...':>7}  {early} more steps"]
    if (excess := len(lines) - MAX_LINES) > 1:
        lines[MAX_LINES - LAST_LINES : -LAST_LINES] = [f"{'...':>7}  {excess} more steps"]
    return lines


def _summaries(events: Sequence[Event], input_topics: Collection[str]) -> Iterator[tuple[int, str]]:
    """Yield one line for each kind of request that succeeded."""
    reads = [event for event in events if isinstance(event, Read) and event.topic in input_topics and not event.error]
    if reads:
        ranges: dict[str, tuple[int, int]] = {}
        for read in reads:
            name = f"{read.topic}-{read.partition}"
            ranges[name] = ranges.get(name, (read.offset,))[0], read.end
        fetched = (f"{name} {offsets(*bounds)}" for name, bounds in sorted(ranges.items()))
        yield reads[0].at_ms, f"the service fetches {', '.join(fetched)}"
    writes = [event for event in events if isinstance(event, Write) and event.offset >= 0]
    if writes:
        counts: Counter[str] = Counter()
        for write in writes:
            counts[write.topic] += write.count
        written = (f"{counted(count, 'record')} to {topic}" for topic, count in counts.items())
        yield writes[0].at_ms, f"the service writes {', '.join(written)}"
    commits = [event for event in events if isinstance(event, Commit) and event.topic in input_topics]
    for error in dict.fromkeys(commit.error for commit in commits if commit.error != NO_RESPONSE):
        alike = [commit for commit in commits if commit.error == error]
        latest = {f"{commit.topic}-{commit.partition}": commit.offset for commit in alike}
        listed = ", ".join(f"{name} offset {offset}" for name, offset in sorted(latest.items()))
        verb = "adds to transactions" if alike[-1].transactional_id else "commits"
        yield alike[-1].at_ms, f"a commit fails with {error}: {listed}" if error else f"the service {verb} {listed}"
    ends = [event for event in events if isinstance(event, End) and event.committed and not event.error]
    if ends:
        yield ends[-1].at_ms, f"the service commits {counted(len(ends), 'transaction')}"
