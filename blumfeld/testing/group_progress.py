"""Assertions and waits about a group's assignment and committed offsets.

The service under test may be slightly late, so an assertion waits for a missing commit. It fails immediately if the
committed offset is too high.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any, Final, Protocol

from blumfeld.client import waiting
from blumfeld.testing.helpers import arguments
from blumfeld.testing.helpers.polling import timed_out

if TYPE_CHECKING:
    from blumfeld.testing.connection import Connection
    from blumfeld.testing.helpers.arguments import Seconds

COMMIT_TIMEOUT_S: Final = 5.0


class Client(Protocol):
    """The methods of `Kafka` that these functions call, which a subclass may have replaced."""

    def offsets(self, topic: str) -> dict[int, int]: ...

    def committed(self, group: str) -> dict[tuple[str, int], int]: ...


def _commit_timeout_s(timeout: Seconds | None) -> float:
    return COMMIT_TIMEOUT_S if timeout is None else arguments.seconds("timeout", timeout)


def assert_committed(
    kafka: Client,
    connection: Connection,
    group: str,
    topic: str,
    offset: int | None,
    partition: int,
    timeout: Seconds | None,
) -> int:
    """Wait until a group has committed the expected offset for a partition, and return that offset.

    The expected offset is `offset` or, if that is None, an offset after the partition's last record. Raises
    AssertionError if the group commits a different offset or none.
    """
    __tracebackhide__ = True
    timeout_s = _commit_timeout_s(timeout)
    offsets: dict[tuple[str, int], int] = {}
    end = kafka.offsets(topic).get(partition) if offset is None else offset
    if end is None:
        raise AssertionError(f"{topic} has no partition {partition}")
    progress = waiting.Progress(connection.client, topic)

    def is_reached() -> bool:
        offsets.clear()
        offsets.update(kafka.committed(group))
        position = offsets.get((topic, partition))
        if position is None or offset is not None:
            return position is not None and position >= end
        return connection.run(progress.is_past_last_record(partition, position, end))

    has_reached = connection.poll(is_reached, timeout_s, before_last=progress.forget)
    found = offsets.get((topic, partition))
    if has_reached and found is not None and found <= end:
        return found
    expected = f"{end}{' (the end offset)' if offset is None else ''}"
    others = ", ".join(f"{name}-{index}: {position}" for (name, index), position in sorted(offsets.items()))
    raise timed_out(
        f"expected group {group} to commit offset {expected} of {topic}-{partition}, but found "
        f"{'no commit' if found is None else found}; its committed offsets: {others or 'none'}"
        f"{connection.similar_groups(group)}"
    )


def assert_consumed(kafka: Client, connection: Connection, group: str, topic: str, timeout: Seconds | None) -> None:
    """Assert that a group has committed offsets past all records of a topic, waiting if necessary.

    The assertion also fails if the topic is empty or has only aborted records.
    """
    __tracebackhide__ = True
    timeout_s = _commit_timeout_s(timeout)
    ends = dict(sorted(kafka.offsets(topic).items()))
    status = waiting.Observation(False, "")
    progress = waiting.Progress(connection.client, topic)

    def is_consumed() -> bool:
        nonlocal status
        status = connection.run(progress.consumed(group, ends))
        return status.is_met

    if not connection.poll(is_consumed, timeout_s, before_last=progress.forget):
        observed = status.observed + connection.similar_groups(group)
        raise timed_out(f"expected group {group} to consume {topic} up to offsets {ends}, but {observed}")
    if not any(ends.values()):
        raise AssertionError(f"expected group {group} to consume {topic}, but the topic is empty")
    if all(name != topic for name, _ in kafka.committed(group)):
        raise AssertionError(f"expected group {group} to consume {topic}, but the topic has only aborted records")


def wait_for_assignment(connection: Connection, group: str, members: int, timeout: Seconds | None) -> None:
    """Wait until a group is stable and enough members have partitions assigned."""
    __tracebackhide__ = True
    description = f"group {group} has {members} assigned member(s)"
    _wait(connection, lambda: waiting.assigned(connection.client, group, members), group, description, timeout)


def wait_until_consumed(kafka: Client, connection: Connection, group: str, topic: str, timeout: Seconds | None) -> None:
    """Wait until a group has committed offsets past all records that a topic has now."""
    __tracebackhide__ = True
    ends = kafka.offsets(topic)
    description = f"group {group} has committed the end offsets {ends} of {topic}"
    progress = waiting.Progress(connection.client, topic)
    _wait(connection, lambda: progress.consumed(group, ends), group, description, timeout, progress.forget)


def _wait(
    connection: Connection,
    observe: Callable[[], Coroutine[Any, Any, waiting.Observation]],
    group: str,
    description: str,
    timeout: Seconds | None,
    before_last: Callable[[], None] = lambda: None,
) -> None:
    __tracebackhide__ = True
    status = waiting.Observation(False, "")

    def is_satisfied() -> bool:
        nonlocal status
        status = connection.run(observe())
        return status.is_met

    connection.wait(
        is_satisfied, description, timeout, lambda: status.observed + connection.similar_groups(group), before_last
    )
