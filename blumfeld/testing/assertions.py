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
MAX_SHOWN_RECORDS: Final = 10
MAX_SHOWN_CHARS: Final = 100


def assert_produced(
    kafka: Kafka,
    topic: str,
    value: Expected,
    key: Expected,
    times: int | None,
    timeout_s: float,
    *,
    read_committed: bool,
) -> list[Consumed]:
    """Return the matching records. Raises AssertionError if there are none, or not exactly `times` if it is given."""
    __tracebackhide__ = True  # pytest's traceback should end in the test
    criteria = {
        name: expected if callable(expected) else arguments.data(name, expected)
        for name, expected in (("value", value), ("key", key))
        if expected is not ...
    }
    found: list[Consumed] = []
    records: Sequence[Consumed] = ()
    missing: RequestFailed | None = None

    def matches(record: Consumed) -> bool:
        pairs = ((getattr(record, name), expected) for name, expected in criteria.items())
        return all(expected(value) if callable(expected) else value == expected for value, expected in pairs)

    def is_satisfied() -> bool:
        nonlocal records, missing
        try:
            records, missing = kafka.consume(topic, read_committed=read_committed), None
        except RequestFailed as error:
            if error.code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                raise
            missing = error
        found[:] = filter(matches, records)
        return len(found) >= (1 if times is None else times)

    _wait(is_satisfied, timeout_s)
    if (times is None and found) or len(found) == times:
        return found
    if missing is not None:
        raise AssertionError(str(missing)) from missing
    description = " and ".join(f"{name} {_brief(expected)}" for name, expected in criteria.items()) or "any value"
    count = "no record" if not found else "one record" if len(found) == 1 else f"{len(found)} records"
    expected = "" if times is None else f" (expected {times})"
    shown = "\n".join(f"  {format_record(record)}" for record in records[-MAX_SHOWN_RECORDS:])
    last = (
        f"the last {MAX_SHOWN_RECORDS} of {len(records)}" if len(records) > MAX_SHOWN_RECORDS else f"all {len(records)}"
    )
    contents = f"the topic contains ({last}):\n{shown}" if records else "the topic is empty"
    raise AssertionError(f"{topic} has {count} with {description}{expected}; {contents}")


def assert_committed(kafka: Kafka, group: str, topic: str, offset: int | None, partition: int, timeout_s: float) -> int:
    """Return a group's committed offset. Raises AssertionError unless it is `offset`, by default the end offset."""
    __tracebackhide__ = True
    offsets: dict[tuple[str, int], int] = {}
    end = kafka.offsets(topic).get(partition) if offset is None else offset
    if end is None:
        raise AssertionError(f"{topic} has no partition {partition}")

    def is_satisfied() -> bool:
        offsets.clear()
        offsets.update(kafka.committed(group))
        return offsets.get((topic, partition), -1) >= end

    _wait(is_satisfied, timeout_s)
    found = offsets.get((topic, partition))
    if found == end:
        return found
    expected = f"{end}{' (the end offset)' if offset is None else ''}"
    others = ", ".join(f"{name}-{index}: {position}" for (name, index), position in sorted(offsets.items()))
    raise AssertionError(
        f"expected group {group} to commit offset {expected} of {topic}-{partition}, but found "
        f"{'no commit' if found is None else found}; its committed offsets: {others or 'none'}"
    )


def _wait(is_satisfied: Callable[[], bool], timeout_s: float) -> None:
    deadline = time.monotonic() + timeout_s
    while not is_satisfied() and time.monotonic() < deadline:
        time.sleep(POLL_S)


def format_record(record: Consumed) -> str:
    """Format a record as one line with its partition, offset, key and value."""
    return f"{record.partition}:{record.offset}  key {_brief(record.key)}  value {_brief(record.value)}"


def _brief(value: object) -> str:
    if callable(value):
        return f"matching {getattr(value, '__name__', value)}"
    text = repr(value)
    return text if len(text) <= MAX_SHOWN_CHARS else f"{text[:MAX_SHOWN_CHARS]}…"
