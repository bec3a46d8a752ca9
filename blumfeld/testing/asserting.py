"""Assertions about produced records and committed offsets, with failure messages that show the actual state.

A service may be slightly late, so an assertion waits for missing records or commits. It fails immediately if there are
too many records or the committed offset is too high.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from types import EllipsisType
from typing import TYPE_CHECKING, Final, TypeAlias

from blumfeld.client.errors import RequestFailed
from blumfeld.protocol.errors import ErrorCode
from blumfeld.testing import arguments
from blumfeld.testing.arguments import Data

if TYPE_CHECKING:
    from blumfeld.client.consumer.consumer import Consumed
    from blumfeld.testing.kafka import Kafka

Expected: TypeAlias = "Data | Callable[[bytes | None], object] | EllipsisType"
"""An exact key or value, a predicate that receives the bytes, or `...` to match anything."""
POLL_S: Final = 0.02
SHOWN: Final = 10
SHOWN_LENGTH: Final = 100


def produced(
    kafka: Kafka,
    topic: str,
    value: Expected,
    key: Expected,
    times: int | None,
    patience_s: float,
    *,
    read_committed: bool,
) -> list[Consumed]:
    """Return the matching records. Raises AssertionError if there are none, or not exactly `times` if it is given."""
    __tracebackhide__ = True  # pytest's traceback should end in the test
    wanted = {
        name: expected if callable(expected) else arguments.data(name, expected)
        for name, expected in (("value", value), ("key", key))
        if expected is not ...
    }
    found: list[Consumed] = []
    there: Sequence[Consumed] = ()
    missing: RequestFailed | None = None

    def fits(record: Consumed) -> bool:
        given = ((getattr(record, name), expected) for name, expected in wanted.items())
        return all(expected(value) if callable(expected) else value == expected for value, expected in given)

    def is_so() -> bool:
        nonlocal there, missing
        try:
            there, missing = kafka.consume(topic, read_committed=read_committed), None
        except RequestFailed as error:
            if error.code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                raise
            missing = error
        found[:] = filter(fits, there)
        return len(found) >= (1 if times is None else times)

    _wait(is_so, patience_s)
    if (times is None and found) or len(found) == times:
        return found
    if missing is not None:
        raise AssertionError(str(missing)) from missing
    what = " and ".join(f"{name} {_brief(expected)}" for name, expected in wanted.items()) or "any value"
    count = "no record" if not found else "one record" if len(found) == 1 else f"{len(found)} records"
    expected = "" if times is None else f" (expected {times})"
    shown = "\n".join(f"  {shown_record(record)}" for record in there[-SHOWN:])
    last = f"the last {SHOWN} of {len(there)}" if len(there) > SHOWN else f"all {len(there)}"
    has = f"the topic contains ({last}):\n{shown}" if there else "the topic is empty"
    raise AssertionError(f"{topic} has {count} with {what}{expected}; {has}")


def committed(kafka: Kafka, group: str, topic: str, offset: int | None, partition: int, patience_s: float) -> int:
    """Return a group's committed offset. Raises AssertionError unless it is `offset`, by default the end offset."""
    __tracebackhide__ = True
    at: dict[tuple[str, int], int] = {}
    end = kafka.offsets(topic).get(partition) if offset is None else offset
    if end is None:
        raise AssertionError(f"{topic} has no partition {partition}")

    def is_so() -> bool:
        at.clear()
        at.update(kafka.committed(group))
        return at.get((topic, partition), -1) >= end

    _wait(is_so, patience_s)
    found = at.get((topic, partition))
    if found == end:
        return found
    meant = f"{end}{' (the end offset)' if offset is None else ''}"
    others = ", ".join(f"{name}-{index}: {position}" for (name, index), position in sorted(at.items()))
    raise AssertionError(
        f"expected group {group} to commit offset {meant} of {topic}-{partition}, but found "
        f"{'no commit' if found is None else found}; its committed offsets: {others or 'none'}"
    )


def _wait(is_so: Callable[[], bool], patience_s: float) -> None:
    deadline = time.monotonic() + patience_s
    while not is_so() and time.monotonic() < deadline:
        time.sleep(POLL_S)


def shown_record(record: Consumed) -> str:
    """Format a record as one line with its partition, offset, key and value."""
    return f"{record.partition}:{record.offset}  key {_brief(record.key)}  value {_brief(record.value)}"


def _brief(value: object) -> str:
    if callable(value):
        return f"matching {getattr(value, '__name__', value)}"
    text = repr(value)
    return text if len(text) <= SHOWN_LENGTH else f"{text[:SHOWN_LENGTH]}…"
