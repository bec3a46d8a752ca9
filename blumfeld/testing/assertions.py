"""Assertions about produced records and committed offsets, with failure messages that show the actual state.

The service under test may be slightly late, so an assertion waits for missing records or commits. An assertion fails
immediately if there are too many records or the committed offset is too high. `assert_not_produced` watches the topic
for its whole timeout.

An assertion that limits the number of records passes only if every other record is proved not to match.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from blumfeld.checks.events import printable
from blumfeld.client import waiting
from blumfeld.client.consumer.blocked import blocked_records
from blumfeld.client.consumer.consumer import LATEST, Consumer
from blumfeld.client.errors import RequestFailed
from blumfeld.rpc.errors import UnsupportedByPeer
from blumfeld.testing.helpers.matching.differences import Difference, distance, is_mismatch
from blumfeld.testing.helpers.notices import AssertionWarning as AssertionWarning
from blumfeld.testing.helpers.notices import warn
from blumfeld.testing.helpers.polling import blocked_loop_hint, poll
from blumfeld.testing.watching import watch_for_assertion

if TYPE_CHECKING:
    from blumfeld.client.consumer.consumer import Consumed
    from blumfeld.testing.helpers.matching.records import Matcher
    from blumfeld.testing.kafka import Kafka

MAX_SHOWN_RECORDS: Final = 10
MAX_SHOWN_DIFFERENCES: Final = 20
RECHECKS_PER_POLL: Final = 1000
"""The average number of old records to which a poll applies user code again, while it watches for an unwanted record.

More would starve a service in this process.
"""
RECHECKS_PER_POLL_OF_ARRIVAL: Final = 1
"""The same while a poll waits for an expected record, where a late recheck cannot let a broken service pass."""


class _Search:
    """A repeatable search of a topic for the records that an assertion expects."""

    def __init__(self, kafka: Kafka, topic: str, matcher: Matcher, read_committed: bool) -> None:
        self._kafka = kafka
        self._topic = topic
        self._matcher = matcher
        self._read_committed = read_committed
        self._watch = watch_for_assertion(kafka, topic, read_committed=read_committed)
        self._undecided: list[tuple[Consumed, list[Difference]]] = []
        self._compared: dict[Consumed, list[Difference]] = {}
        """The results of the current poll.

        The fresh read that confirms a poll reuses them, because a predicate may accept a record only the first time.
        """
        self._recheck_budget = 0
        self.found: list[Consumed] = []

    @property
    def _records(self) -> list[Consumed]:
        return self._watch.records

    @property
    def _missing_topic(self) -> RequestFailed | None:
        return self._watch.missing_topic

    def wait(self, is_done: Callable[[int], bool], timeout_s: float, rechecks_per_poll: int) -> None:
        """Wait until `is_done` accepts the number of matching records, or until the timeout. A fresh read ends both."""
        __tracebackhide__ = True

        def compare() -> bool:
            __tracebackhide__ = True
            return is_done(self._compare_latest())

        def check() -> bool:
            __tracebackhide__ = True
            if self._matcher.has_user_code:
                self._recheck_budget += rechecks_per_poll
            is_met = self._watch.check(compare)
            self._compared.clear()
            return is_met

        poll(check, timeout_s, before_last=self._watch.rewind)

    def _compare_latest(self) -> int:
        """Compare the new records, and the old ones if their results can change. Return the number of all matches."""
        __tracebackhide__ = True
        records = self._watch.latest
        if self._watch.is_fresh or self._recheck_budget >= len(self._records):
            records, self._recheck_budget = self._records, 0
            self.found, self._undecided = [], []
        if not self._watch.is_fresh:
            for record in records:
                self._compared[record] = self._matcher.differences(record)
        self.found += self._select(records)
        return len(self.found)

    def _select(self, records: Sequence[Consumed]) -> list[Consumed]:
        """Return the matching records, and remember those that can neither be matched nor ruled out."""
        __tracebackhide__ = True
        found = []
        for record in records:
            differences = self._compared[record] if record in self._compared else self._matcher.differences(record)
            if not differences:
                found.append(record)
            elif not is_mismatch(differences):
                self._undecided.append((record, differences))
        return found

    def prove_count(self, times: int, *, needs_topic: bool) -> None:
        """Raise AssertionError unless exactly `times` records match and all others are ruled out."""
        __tracebackhide__ = True
        hidden: list[Consumed] = []
        if self._read_committed and self._missing_topic is None and len(self.found) == times:
            hidden = self._read_hidden()
            # This read comes second, so that it sees the records of a transaction that ends in between.
            self._watch.rewind()
            self._watch.read()
            self._compare_latest()
        if len(self.found) != times or (needs_topic and self._missing_topic is not None):
            raise self.failure(times)
        seen = {(record.partition, record.offset) for record in self._records}
        if blocked := self._select([record for record in hidden if (record.partition, record.offset) not in seen]):
            raise AssertionError(
                f"{self._topic} has unexpected committed records with {self._matcher}. An earlier open transaction "
                f"hides them from read_committed consumers until it ends {self._listing(blocked)}"
            )
        claim = f"cannot prove that {self._topic} has {'only ' if times else ''}{_count(times)} with {self._matcher}"
        if self._undecided:
            lines = [f"{claim}, because {_count(len(self._undecided))} cannot be ruled out:"]
            for record, differences in self._undecided[:MAX_SHOWN_RECORDS]:
                lines += [f"  {self._matcher.format_record(record)}", *_indented(differences, 4)]
            raise AssertionError("\n".join(lines))
        if not times and (misfit := self._matcher.misfit(self._topic, [*self._records, *hidden])):
            raise AssertionError(f"{claim}, because {misfit}")

    def warn_about_mistakes(self, *, has_watched: bool) -> None:
        """Issue an `AssertionWarning` if a pass is probably a mistake. `has_watched` is true after a quiet period."""
        __tracebackhide__ = True
        reasons = [hint] if has_watched and (hint := blocked_loop_hint()) else []
        if self.found:
            reasons += self._matcher.mistakes_in_matches(self._topic, self.found)
        else:
            reasons += self._matcher.mistakes_in_absence(self._records)
        for reason in dict.fromkeys(reasons):
            warn(f"the assertion about {self._topic} passed, but {printable(reason)}")

    def _read_hidden(self) -> list[Consumed]:
        """Return the committed records that an earlier open transaction hides from read_committed consumers."""
        __tracebackhide__ = True
        kafka, topic = self._kafka, self._topic
        ends = kafka.offsets(topic)
        stable = kafka._run(Consumer(kafka._cluster, read_committed=True).offsets(topic, None, LATEST))
        if all(stable[partition] >= end for partition, end in ends.items()):
            return []

        def is_committing() -> bool:
            # A producer's commit returns before the markers are written. Until then, its records look uncommitted.
            with suppress(RequestFailed, UnsupportedByPeer):  # the cluster does not let this client list transactions
                found = [each.partitions for each in kafka.transactions() if each.state == "PrepareCommit"]
                return any(name == topic for partitions in found for name, _ in partitions)
            return False

        kafka.wait_until(lambda: not is_committing(), f"the committed transactions of {topic} have their markers")
        return kafka._run(blocked_records(kafka._cluster, topic))

    def failure(self, times: int | None) -> AssertionError:
        """Build the AssertionError for a missing topic or a wrong number of matching records.

        `times` is the expected number, or None for at least one.
        """
        is_short = len(self.found) < (1 if times is None else times)
        if self._missing_topic is not None:
            return (_timed_out if is_short else AssertionError)(str(self._missing_topic))
        if not is_short and len(self._records) > len(self.found):
            contents = f"the matching records are {self._listing(self.found)}"
        elif self._records:
            contents = f"the topic contains {self._listing(self._records)}"
        else:
            contents = "the topic has no committed records" if self._read_committed else "the topic is empty"
        expected = "" if times is None else f" (expected {times})"
        lines = [f"{self._topic} has {_count(len(self.found))} with {self._matcher}{expected}; {contents}"]
        with suppress(Exception):  # the explanations compare more records, but an error must not replace the verdict
            for line in self._explain_missing() if is_short else self._explain_excess():
                lines.append(line)  # noqa: PERF402  keeps the lines before an error
        return (_timed_out if is_short else AssertionError)("\n".join(lines))

    def _explain_missing(self) -> Iterator[str]:
        compared = ((record, self._matcher.differences(record, is_complete=True)) for record in reversed(self._records))
        if closest := min((pair for pair in compared if pair[1]), key=lambda pair: distance(pair[1]), default=None):
            record, differences = closest
            yield f"the closest {'other ' if self.found else ''}record, {record.partition}:{record.offset}, differs in:"
            yield from _indented(differences, 2)
        if self._read_committed:
            everything = self._select(self._kafka.consume(self._topic))
            if excluded := [record for record in everything if record not in self.found]:
                yield (
                    "read_committed=True excludes matching records that are in an aborted transaction, or in or behind "
                    f"an open one {self._listing(excluded)}"
                )
        if not self.found and not self._records and (misfit := self._matcher.misfit(self._topic, ())):
            yield misfit

    def _explain_excess(self) -> Iterator[str]:
        if not self._read_committed:
            stable = {(each.partition, each.offset) for each in self._kafka.consume(self._topic, read_committed=True)}
            if places := [f"{r.partition}:{r.offset}" for r in self.found if (r.partition, r.offset) not in stable]:
                yield (
                    "these matches are in an aborted transaction, or in or behind an open one, and would not be "
                    f"visible with read_committed=True: {', '.join(places[:MAX_SHOWN_RECORDS])}"
                )

    def _listing(self, records: Sequence[Consumed]) -> str:
        total = len(records)
        extent = f"the last {MAX_SHOWN_RECORDS} of {total}" if total > MAX_SHOWN_RECORDS else f"all {total}"
        return "\n  ".join([f"({extent}):", *map(self._matcher.format_record, records[-MAX_SHOWN_RECORDS:])])


def _count(records: int) -> str:
    return "no record" if not records else "one record" if records == 1 else f"{records} records"


def _indented(differences: Sequence[Difference], width: int) -> list[str]:
    lines = list(map(str, differences[:MAX_SHOWN_DIFFERENCES]))
    if len(differences) > len(lines):
        lines.append(f"and {len(differences) - len(lines)} more differences")
    return [" " * width + line for line in lines]


def _timed_out(message: str) -> AssertionError:
    return AssertionError(f"{message}\n{blocked_loop_hint()}".rstrip())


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
    """Wait for matching records and return them. Raises AssertionError if their number is wrong or unknown.

    There must be exactly `times` records, or at least one if `times` is None. An exact count must also stay unchanged
    for `quiet_s` seconds.
    """
    __tracebackhide__ = True  # pytest's traceback should end in the test
    search = _Search(kafka, topic, matcher, read_committed)
    search.wait(lambda count: count >= (1 if times is None else times), timeout_s, RECHECKS_PER_POLL_OF_ARRIVAL)
    if quiet_s and len(search.found) == times:
        search.wait(lambda count: count != times, quiet_s, RECHECKS_PER_POLL)
    if times is not None:
        search.prove_count(times, needs_topic=False)  # a dead letter topic may be created only on first use
    elif not search.found:
        raise search.failure(times)
    search.warn_about_mistakes(has_watched=quiet_s > 0)
    return search.found


def assert_not_produced(kafka: Kafka, topic: str, matcher: Matcher, *, timeout_s: float, read_committed: bool) -> None:
    """Assert that no matching record appears in a topic within `timeout_s` seconds.

    The assertion also fails if the absence cannot be proved at the end of that time.
    """
    __tracebackhide__ = True
    search = _Search(kafka, topic, matcher, read_committed)
    search.wait(lambda count: count > 0, timeout_s, RECHECKS_PER_POLL)
    search.prove_count(0, needs_topic=True)
    search.warn_about_mistakes(has_watched=timeout_s > 0)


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
    progress = waiting.Progress(kafka._cluster, topic)

    def is_reached() -> bool:
        offsets.clear()
        offsets.update(kafka.committed(group))
        position = offsets.get((topic, partition))
        if position is None or offset is not None:
            return position is not None and position >= end
        return kafka._run(progress.is_past_last_record(partition, position, end))

    has_reached = poll(is_reached, timeout_s, before_last=progress.forget)
    found = offsets.get((topic, partition))
    if has_reached and found is not None and found <= end:
        return found
    expected = f"{end}{' (the end offset)' if offset is None else ''}"
    others = ", ".join(f"{name}-{index}: {position}" for (name, index), position in sorted(offsets.items()))
    raise _timed_out(
        f"expected group {group} to commit offset {expected} of {topic}-{partition}, but found "
        f"{'no commit' if found is None else found}; its committed offsets: {others or 'none'}"
        f"{kafka._similar_groups(group)}"
    )


def assert_consumed(kafka: Kafka, group: str, topic: str, timeout_s: float) -> None:
    """Assert that a group has committed offsets past all records of a topic, waiting up to `timeout_s` seconds.

    The assertion also fails if the topic is empty or has only aborted records.
    """
    __tracebackhide__ = True
    ends = dict(sorted(kafka.offsets(topic).items()))
    status = waiting.Observation(False, "")
    progress = waiting.Progress(kafka._cluster, topic)

    def is_consumed() -> bool:
        nonlocal status
        status = kafka._run(progress.consumed(group, ends))
        return status.is_met

    if not poll(is_consumed, timeout_s, before_last=progress.forget):
        observed = status.observed + kafka._similar_groups(group)
        raise _timed_out(f"expected group {group} to consume {topic} up to offsets {ends}, but {observed}")
    if not any(ends.values()):
        raise AssertionError(f"expected group {group} to consume {topic}, but the topic is empty")
    if all(name != topic for name, _ in kafka.committed(group)):
        raise AssertionError(f"expected group {group} to consume {topic}, but the topic has only aborted records")
