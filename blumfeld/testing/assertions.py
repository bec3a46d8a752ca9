"""Assertions about produced records and committed offsets, with failure messages that show the actual state.

The service under test may be slightly late, so an assertion waits for missing records or commits. An assertion fails
immediately if there are too many records or the committed offset is too high. `assert_not_produced` watches the topic
for its whole timeout.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from blumfeld.client import waiting
from blumfeld.client.consumer.blocked import blocked_records
from blumfeld.client.errors import RequestFailed
from blumfeld.protocol.errors import ErrorCode
from blumfeld.testing.helpers.matching import Matcher
from blumfeld.testing.helpers.polling import poll

if TYPE_CHECKING:
    from blumfeld.client.consumer.consumer import Consumed
    from blumfeld.testing.kafka import Kafka

MAX_SHOWN_RECORDS: Final = 10


class _Search:
    """A repeatable search of a topic for the records that an assertion expects."""

    def __init__(self, kafka: Kafka, topic: str, matcher: Matcher, read_committed: bool) -> None:
        self._kafka = kafka
        self._topic = topic
        self._matcher = matcher
        self._read_committed = read_committed
        self._records: Sequence[Consumed] = ()
        self.found: list[Consumed] = []
        self.missing_topic: RequestFailed | None = None

    def count(self) -> int:
        """Read the topic again and return the number of matching records."""
        try:
            self._records = self._kafka.consume(self._topic, read_committed=self._read_committed)
            self.missing_topic = None
        except RequestFailed as error:
            if error.code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                raise
            self._records, self.missing_topic = (), error
        self.found = list(filter(self._matcher, self._records))
        return len(self.found)

    def check_blocked(self) -> None:
        """Raise AssertionError if unwanted records are committed but not yet visible to read_committed consumers.

        An earlier open transaction hides such records until it ends. The check applies only to assertions with
        `read_committed`.
        """
        __tracebackhide__ = True
        if not self._read_committed or self.missing_topic is not None:
            return
        blocked = list(filter(self._matcher, self._kafka._run(blocked_records(self._kafka._cluster, self._topic))))
        if blocked:
            raise AssertionError(
                f"{self._topic} has unexpected committed records with {self._matcher}. An earlier open transaction "
                f"hides them from read_committed consumers until it ends {_listing(blocked, self._matcher)}"
            )

    def failure(self, times: int | None) -> AssertionError:
        """Build the AssertionError for a missing topic or a wrong number of matching records.

        `times` is the expected number, or None for at least one.
        """
        if self.missing_topic is not None:
            return AssertionError(str(self.missing_topic))
        found, records = len(self.found), self._records
        count = "no record" if not found else "one record" if found == 1 else f"{found} records"
        expected = "" if times is None else f" (expected {times})"
        if times is not None and found > times and len(records) > MAX_SHOWN_RECORDS:
            contents = f"the matching records are {_listing(self.found, self._matcher)}"
        elif records:
            contents = f"the topic contains {_listing(records, self._matcher)}"
        else:
            contents = "the topic has no committed records" if self._read_committed else "the topic is empty"
        return AssertionError(f"{self._topic} has {count} with {self._matcher}{expected}; {contents}")


def _listing(records: Sequence[Consumed], matcher: Matcher) -> str:
    total = len(records)
    extent = f"the last {MAX_SHOWN_RECORDS} of {total}" if total > MAX_SHOWN_RECORDS else f"all {total}"
    return "\n  ".join([f"({extent}):", *map(matcher.format_record, records[-MAX_SHOWN_RECORDS:])])


def assert_produced(
    kafka: Kafka,
    topic: str,
    matcher: Matcher,
    *,
    times: int | None,
    timeout_s: float,
    quiet_s: float,
    read_committed: bool,
) -> list[Consumed]:
    """Wait for matching records and return them. Raises AssertionError if their number is wrong.

    There must be exactly `times` records, or at least one if `times` is None. An exact count must also stay unchanged
    for `quiet_s` seconds.
    """
    __tracebackhide__ = True  # pytest's traceback should end in the test
    search = _Search(kafka, topic, matcher, read_committed)
    poll(lambda: search.count() >= (1 if times is None else times), timeout_s)
    if quiet_s and len(search.found) == times:
        poll(lambda: search.count() != times, quiet_s)
    if len(search.found) == times:
        search.check_blocked()
        return search.found
    if times is None and search.found:
        return search.found
    raise search.failure(times)


def assert_not_produced(kafka: Kafka, topic: str, matcher: Matcher, *, timeout_s: float, read_committed: bool) -> None:
    """Assert that no matching record appears in a topic within `timeout_s` seconds.

    The assertion also fails if the topic does not exist at the end of that time.
    """
    __tracebackhide__ = True
    search = _Search(kafka, topic, matcher, read_committed)
    if poll(search.count, timeout_s) or search.missing_topic is not None:
        raise search.failure(0)
    search.check_blocked()


def assert_committed(kafka: Kafka, group: str, topic: str, offset: int | None, partition: int, timeout_s: float) -> int:
    """Wait until a group has committed the expected offset for a partition, and return that offset.

    The expected offset is `offset` or, if that is None, an offset after the partition's last record. Raises
    AssertionError if the group commits a different offset or none.
    """
    __tracebackhide__ = True
    offsets: dict[tuple[str, int], int] = {}
    end = kafka.offsets(topic).get(partition) if offset is None else offset
    if end is None:
        raise AssertionError(f"{topic} has no partition {partition}")

    def is_reached() -> bool:
        offsets.clear()
        offsets.update(kafka.committed(group))
        position = offsets.get((topic, partition))
        if position is None or offset is not None:
            return position is not None and position >= end
        return kafka._run(waiting.is_past_last_record(kafka._cluster, topic, partition, position, end))

    has_reached = poll(is_reached, timeout_s)
    found = offsets.get((topic, partition))
    if has_reached and found is not None and found <= end:
        return found
    expected = f"{end}{' (the end offset)' if offset is None else ''}"
    others = ", ".join(f"{name}-{index}: {position}" for (name, index), position in sorted(offsets.items()))
    raise AssertionError(
        f"expected group {group} to commit offset {expected} of {topic}-{partition}, but found "
        f"{'no commit' if found is None else found}; its committed offsets: {others or 'none'}"
    )


def assert_consumed(kafka: Kafka, group: str, topic: str, timeout_s: float) -> None:
    """Assert that a group has committed offsets past all records of a topic, waiting up to `timeout_s` seconds.

    The assertion also fails if the topic is empty or has only aborted records.
    """
    __tracebackhide__ = True
    ends = dict(sorted(kafka.offsets(topic).items()))
    status = waiting.Observation(False, "")

    def is_consumed() -> bool:
        nonlocal status
        status = kafka._run(waiting.consumed(kafka._cluster, group, topic, ends))
        return status.is_met

    if not poll(is_consumed, timeout_s):
        raise AssertionError(f"expected group {group} to consume {topic} up to offsets {ends}, but {status.observed}")
    if not any(ends.values()):
        raise AssertionError(f"expected group {group} to consume {topic}, but the topic is empty")
    if all(name != topic for name, _ in kafka.committed(group)):
        raise AssertionError(f"expected group {group} to consume {topic}, but the topic has only aborted records")
