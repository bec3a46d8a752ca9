"""Find the consequences of failed requests in the events that the brokers observed. This module does no I/O.

Each request that failed is followed through the later events. A request that the client retried without consequences
explains nothing. The brokers cannot see why a test failed, so `verdict.py` compares each result with the failure.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import Any, Final, Literal, NamedTuple, TypedDict, TypeVar, get_args

from blumfeld.checks.events import client, in_order, library, offsets, partition, printable, setting
from blumfeld.control.evidence.events import (
    NO_RESPONSE,
    Closed,
    Commit,
    Committed,
    End,
    Event,
    GroupEvent,
    Latest,
    Leave,
    Log,
    Member,
    PartitionEvent,
    Position,
    Read,
    TransactionEvent,
    Write,
)
from blumfeld.protocol.errors import ErrorCode

P = TypeVar("P", bound=PartitionEvent)
G = TypeVar("G", bound=GroupEvent)
CauseKind = Literal[
    "duplicate",
    "redelivery",
    "skipped records",
    "reordering",
    "write not retried",
    "client defect",
    "unread duplicate",
    "consumer stopped",
    "no retry",
    "rebalance",
    "possible client defect",
]
"""The kinds of causes, starting with the one that most often fails a test."""

MAX_FAILED_REQUESTS: Final = 500
MAX_FOLLOWING_EVENTS: Final = 2_000
MAX_RECORDS: Final = 20
"""The number of redelivered or nearby records whose values can link an observation to a failure."""
STOPPED_AFTER_MS: Final = 1_000
"""How long before the end of a test a consumer must have closed, so that the test's own cleanup did not close it."""
SILENT_AFTER_MS: Final = 6_000
"""How long a consumer that stays connected must not rejoin. It exceeds the default heartbeat intervals."""
RANKING: Final[tuple[CauseKind, ...]] = get_args(CauseKind)
_REBALANCE_ERRORS: Final = frozenset(
    {"UNKNOWN_MEMBER_ID", "ILLEGAL_GENERATION", "REBALANCE_IN_PROGRESS", "STALE_MEMBER_EPOCH", "FENCED_MEMBER_EPOCH"}
)
_REBALANCE_SYMPTOMS: Final = (
    "unknownmember|commitfailede|illegalgeneration|rebalanceinprogress|groupisrebalancing|assignmentlost|stalemember"
    "|fencedmemberepoch|notawareofthismember|memberisnotknown|generationidisnotvalid"
)
_SYMPTOMS: Final = {
    NO_RESPONSE: "codetransport|brokertransportfailure|kafka(js)?connection|networkexception|nodedisconnected",
    "NOT_LEADER_OR_FOLLOWER": "notleader",
    "COORDINATOR_LOAD_IN_PROGRESS": "loadinprogress|coordinatorisloading",
}
"""Patterns for the ways in which clients name an error, in lower case and without punctuation."""
_OWN_PRODUCER: Final = "If the producer is the test's own, change it there: the application may be correct."
_OWN_CONSUMER: Final = "If the consumer is the test's own, let the test accept repeats: the application may be correct."


class Cause(NamedTuple):
    """An observation that may have caused a failure, with the details that can link it to one."""

    kind: CauseKind
    fact: str
    fix: str
    symptom: str = ""
    """A pattern for the exception that a client would raise."""
    repeated: int = 0
    """The number of records that were stored or delivered again."""
    digests: Sequence[int] = ()
    nearby_digests: Sequence[int] = ()
    """The digests of other records in the partition, which a test may have expected in place of the affected ones."""
    keys: Sequence[str] = ()
    """The keys of the affected and the nearby records."""
    uncommitted: int = 0
    """The offset of a failed commit that no later commit replaced."""
    has_stopped: bool = False
    request: int = 0
    """The position of the failed request's event. One request can have several consequences."""
    client_id: str = ""
    topic: str = ""
    group: str = ""
    records: int = 0
    """The number of records in the topic."""
    has_backlog: bool = False
    """Whether the topic has records that the group never tried to commit."""


class Analysis(TypedDict):
    """The part of a chaos report that `verdict.py` reads. Each cause has the fields of a `Cause`, and `text`."""

    causes: list[dict[str, Any]]
    dropped_events: int


def analyse(logs: Sequence[Log], end_ms: int = 0) -> Analysis:
    """Return the possible `causes` of a failure and the number of `dropped_events`, as JSON data.

    `end_ms` is the brokers' time when the logs were read.
    """
    events = in_order(logs)
    related: dict[tuple[object, ...], list[int]] = defaultdict(list)
    for index, event in enumerate(events):
        for subject in _subjects(event):
            related[subject].append(index)
    failed = [index for index, event in enumerate(events) if _is_relevant_failure(event)]
    closed = {event.connection for event in events if isinstance(event, Closed)}
    reached = _reached(events)
    causes: dict[str, Cause] = {}
    for index in failed[-MAX_FAILED_REQUESTS:]:
        event = events[index]
        following = {
            at
            for subject in _subjects(event)
            for at in islice((at for at in related[subject] if at > index), MAX_FOLLOWING_EVENTS)
        }
        topic, group = getattr(event, "topic", ""), getattr(event, "group", "")
        later = [events[at] for at in sorted(following)]
        earlier = events[max(index - MAX_FOLLOWING_EVENTS, 0) : index]
        for cause in _causes(event, later, earlier, end_ms, event.connection in closed):
            causes[cause.fact] = cause._replace(
                request=index,
                client_id=event.client_id,
                topic=topic,
                group=group,
                records=reached[topic, None],
                has_backlog=reached[topic, group] < reached[topic, None],
            )
    return {
        "causes": [{**cause._asdict(), "text": f"{cause.fact} {cause.fix}"} for cause in causes.values()],
        "dropped_events": sum(log["dropped"] for log in logs) + len(failed[:-MAX_FAILED_REQUESTS]),
    }


def _reached(events: Iterable[Event]) -> Counter[tuple[str, str | None]]:
    """Return the sum of each topic's end offsets (for the group None), and of the offsets that each group committed."""
    highest: Counter[tuple[str, str | None, int]] = Counter()
    for event in events:
        if isinstance(event, Commit):
            highest[event.topic, event.group, event.partition] = event.offset
        elif isinstance(event, Read | Write) and event.offset >= 0:
            key = event.topic, None, event.partition
            highest[key] = max(highest[key], event.end if isinstance(event, Read) else event.offset + event.count)
    sums: Counter[tuple[str, str | None]] = Counter()
    for (topic, group, _), offset in highest.items():
        sums[topic, group] += offset
    return sums


def _subjects(event: Event) -> Iterator[tuple[object, ...]]:
    """Yield the partition, group and transactional ID that an event concerns."""
    if isinstance(event, PartitionEvent):
        yield event.cluster_id, "partition", event.topic, event.partition
    if isinstance(event, GroupEvent) and event.group:
        yield event.cluster_id, "group", event.group
    if isinstance(event, TransactionEvent) and event.transactional_id:
        yield event.cluster_id, "transactional_id", event.transactional_id


def _is_relevant_failure(event: Event) -> bool:
    error = event.error
    if not error or event.own or not isinstance(event, Write | Read | Commit | End):
        return False
    if isinstance(event, Commit) and error in _REBALANCE_ERRORS:
        return True
    # A topic that a test creates or deletes causes these errors without any fault.
    return error == NO_RESPONSE or (ErrorCode[error].retriable and not error.startswith("UNKNOWN_TOPIC"))


def _causes(
    failed: Event, later: Sequence[Event], earlier: Sequence[Event], end_ms: int, is_closed: bool
) -> Iterator[Cause]:
    match failed:
        case Write():
            yield from _explain_write(failed, later)
        case Read():
            yield from _explain_read(failed, later)
        case Commit():
            has_stopped = _has_stopped(failed, later, end_ms, is_closed)
            for cause in _explain_commit(failed, later, earlier, has_stopped):
                yield cause._replace(has_stopped=has_stopped and bool(cause.symptom))
        case End():
            yield from _explain_end(failed, later)


def _in_partition(events: Iterable[Event], kind: type[P], like: PartitionEvent) -> list[P]:
    """Return the events of a kind that concern the same partition as `like`."""
    of_kind = (event for event in events if isinstance(event, kind))
    return [event for event in of_kind if (event.topic, event.partition) == (like.topic, like.partition)]


def _by_client(events: Iterable[Event], kind: type[P], like: PartitionEvent) -> list[P]:
    """Return the events of a kind that have the same partition and client ID as `like`."""
    return [event for event in _in_partition(events, kind, like) if event.client_id == like.client_id]


def _in_group(events: Iterable[Event], kind: type[G], like: GroupEvent) -> list[G]:
    """Return the events of a kind that concern the same group as `like`."""
    return [event for event in events if isinstance(event, kind) and event.group == like.group]


def _outcome(event: Event) -> str:
    return "a lost response" if event.error == NO_RESPONSE else event.error


def _symptom(event: Event) -> str:
    return _SYMPTOMS.get(event.error) or event.error.replace("_", "").lower()


def _explain_write(failed: Write, later: Sequence[Event]) -> Iterator[Cause]:
    if not failed.digests:
        return
    first, where, producer = failed.digests[0], partition(failed), f"producer {client(failed)}"
    writes = _by_client(later, Write, failed)
    retries = [write for write in writes if first in write.digests]
    written = next((write for write in retries if write.offset >= 0), None)
    fix = f"Set {setting(failed, 'idempotence')}. {_OWN_PRODUCER}"
    records = _records(failed.digests, [failed, *writes])
    if not retries:
        fate = "The records were written all the same" if failed.offset >= 0 else "The records were not written"
        is_closed = failed.error == NO_RESPONSE
        if is_closed:
            fate += ", and any writes queued behind them on the closed connection were lost"
        text = (
            f"A write to {where} by {producer} failed with {_outcome(failed)}, which is retriable, and no retry "
            f"arrived. {fate}."
        )
        fix = f"Raise {setting(failed, 'retries')}, and wait for each delivery result."
        kind: CauseKind = "write not retried" if failed.offset < 0 or is_closed else "no retry"
        yield Cause(kind, text, fix, _symptom(failed), **records)
    elif written is not None and failed.offset >= 0:
        copy = written.offset + written.digests.index(first)
        if copy != failed.offset and not (failed.idempotent and _has_offset(retries, failed.offset)):
            reads = _in_partition(later, Read, failed)
            is_read = any(read.offset <= copy < read.end for read in reads)
            text = f"Offsets {failed.offset} and {copy} of {where} are the same record, "
            text += f"resent after {_outcome(failed)} by {producer}"
            if failed.idempotent:
                fix = "Idempotence covers only the client's own retries. Do not resend from the application."
            text += "." if failed.idempotent else ", which is not idempotent."
            text += "" if is_read else " No consumer fetched the second copy."
            yield Cause("duplicate" if is_read else "unread duplicate", text, fix, repeated=failed.count, **records)
    elif written is not None and not failed.idempotent:
        # A write on another connection to the same broker is another producer's, whose order does not matter.
        overtaking = (write for write in writes if write.connection in (failed.connection, written.connection))
        ahead = next((write for write in overtaking if 0 <= write.offset < written.offset), None)
        if ahead is not None:
            text = (
                f"Records in {where} are out of order: {producer} retried a write after {_outcome(failed)}, and it was "
                f"stored at offset {written.offset}, behind a later write at offset {ahead.offset}."
            )
            yield Cause("reordering", text, fix, **records)


def _records(affected: Sequence[int], writes: Sequence[Write]) -> dict[str, Any]:
    """Return the fields of a `Cause` that identify records. `writes` starts with the first affected batch."""
    writes, affected = writes[:MAX_RECORDS], affected[:MAX_RECORDS]
    nearby = [digest for write in writes for digest in write.digests if digest not in affected]
    keys = list(dict.fromkeys(key for write in writes for key in write.keys))
    return {"digests": affected, "nearby_digests": nearby[:MAX_RECORDS], "keys": keys[: 2 * MAX_RECORDS]}


def _has_offset(writes: Iterable[Write], offset: int) -> bool:
    return any(write.offset == offset for write in writes)


def _explain_read(failed: Read, later: Sequence[Event]) -> Iterator[Cause]:
    if not _by_client(later, Position, failed):
        text = (
            f"A fetch from {partition(failed)} by consumer {client(failed)} failed with {failed.error}, which is "
            "retriable, and no retry arrived."
        )
        yield Cause("no retry", text, "Keep polling until the expected records arrive.", _symptom(failed))


def _has_stopped(failed: Commit, later: Sequence[Event], end_ms: int, is_closed: bool) -> bool:
    """Return whether a group did no more work after a commit, although the test went on."""
    group = [event for event in later if isinstance(event, GroupEvent) and event.group == failed.group]
    # A client can send heartbeats from its own thread, and rejoin while it closes.
    group = [event for event in group if not (event.own or (isinstance(event, Member) and not event.is_join))]
    retried = -1 if failed.error in _REBALANCE_ERRORS else failed.offset
    if any(isinstance(event, Commit) and not event.error and event.offset > retried for event in group):
        return False
    last = group[-1] if group else failed
    if isinstance(last, Leave):
        return last.connection == failed.connection and end_ms - last.at_ms >= STOPPED_AFTER_MS
    is_active = any(not isinstance(event, Commit) for event in group)
    return not is_active and end_ms - last.at_ms >= (STOPPED_AFTER_MS if is_closed else SILENT_AFTER_MS)


def _explain_commit(
    failed: Commit, later: Sequence[Event], earlier: Sequence[Event], has_stopped: bool
) -> Iterator[Cause]:
    commits = _in_group(_in_partition(later, Commit, failed), Commit, failed)
    subject = f"commit of client {client(failed)} for group `{printable(failed.group)}`"
    if failed.error in _REBALANCE_ERRORS:
        start = f"A rebalance rejected a {subject} with {failed.error}."
        yield from _explain_restart(failed, later, earlier, start)
        yield _explain_rebalance(failed, later, start, has_stopped)
    elif not commits:
        text = f"A {subject} failed with {_outcome(failed)}, which is retriable, and no retry arrived."
        fix = "Retry the commit, and wait for its result before closing the consumer."
        yield Cause("no retry", text, fix, _symptom(failed), uncommitted=failed.offset)
    elif failed.error == "COORDINATOR_LOAD_IN_PROGRESS" and not failed.transactional_id:
        version = _librdkafka_version(failed)
        if (2, 4) <= version < (2, 12) and not commits[0].error:
            text = (
                f"A {subject} succeeded on its retry, but librdkafka {'.'.join(map(str, version))} may still return "
                f"{failed.error} from a synchronous commit."
            )
            fix = "This is a defect of the client. Upgrade librdkafka to 2.12 or later."
            is_last = all(commit.offset == failed.offset for commit in commits)
            yield Cause("client defect" if is_last else "possible client defect", text, fix, _symptom(failed))


def _librdkafka_version(event: Event) -> tuple[int, ...]:
    """Return the version of librdkafka, which bindings put last in their own version, or () for another library."""
    found = re.findall(r"(\d{1,9})\.(\d{1,9})\.(\d{1,9})", event.version)
    return tuple(map(int, found[-1])) if found and library(event) == "librdkafka" else ()


def _explain_restart(failed: Commit, later: Sequence[Event], earlier: Sequence[Event], start: str) -> Iterator[Cause]:
    """Yield the records that a group received again or skipped when it resumed after a rejected commit."""
    positions = {id(event): index for index, event in enumerate(later)}
    # A fetch names no group, so the group's next consumer is the client that asks for the committed offset.
    for resumed in _in_group(_in_partition(later, Committed, failed), Committed, failed):
        after = [event for event in later[positions[id(resumed)] + 1 :] if not event.error]
        for read in _by_client(after, Read, resumed):
            if resumed.offset <= read.offset < failed.offset and not resumed.own:
                again = range(read.offset, min(read.end, failed.offset))
                fix = "Make the processing idempotent, for example by skipping IDs that it has seen."
                if failed.transactional_id:
                    fix = "Abort the transaction, and keep all effects of the processing inside it."
                writes = _in_partition([*earlier, *later], Write, failed)
                writes = [write for write in writes if write.offset >= 0 and write.offset + write.count > again.start]
                digests = [d for write in writes for at, d in enumerate(write.digests, write.offset) if at in again]
                yield Cause(
                    "redelivery",
                    f"{start[:-1]}, and consumer {client(read)} then received {offsets(again.start, again.stop)} of "
                    f"{partition(failed)} again.",
                    f"{fix} {_OWN_CONSUMER}",
                    repeated=len(again),
                    **_records(digests, writes),
                )
                return
        for reset in _by_client(after, Latest, resumed):
            reads = _by_client(after, Read, resumed)
            is_skipped = not any(read.offset < reset.offset for read in reads)
            if resumed.offset < 0 and reset.offset > failed.offset and is_skipped:
                text = (
                    f"{start} The group had no committed offset, so the consumer restarted at the end of "
                    f"{partition(failed)}, past {offsets(failed.offset, reset.offset)}."
                )
                yield Cause("skipped records", text, f"Set {setting(reset, 'earliest')}.")
                return


def _explain_rebalance(failed: Commit, later: Sequence[Event], start: str, has_stopped: bool) -> Cause:
    fix = (
        "Catch the commit's error and keep polling. If the application exits by design, or the test expects every "
        "commit to succeed, exempt the test from rebalances."
    )
    if any(not commit.error for commit in _in_group(later, Commit, failed)):
        return Cause("rebalance", f"{start} The group committed again later.", fix, _REBALANCE_SYMPTOMS)
    fate = "The consumer then crashed, closed or stopped polling" if has_stopped else "No later commit succeeded"
    return Cause("consumer stopped", f"{start} {fate}.", fix, _REBALANCE_SYMPTOMS, uncommitted=failed.offset)


def _explain_end(failed: End, later: Sequence[Event]) -> Iterator[Cause]:
    ends = (event for event in later if isinstance(event, End))
    request = failed.transactional_id, failed.api, failed.committed
    if failed.api != "END_TXN" or any((end.transactional_id, end.api, end.committed) == request for end in ends):
        return
    text = (
        f"The {'commit' if failed.committed else 'abort'} of transaction `{printable(failed.transactional_id)}` "
        f"by producer {client(failed)} failed with {_outcome(failed)}, which is retriable, and no retry arrived."
    )
    defect = "kafkajs 2.2.4 does not retry EndTxn, and can then neither commit nor abort"
    if library(failed) == "kafkajs":
        fix = f"This is a defect of the client: {defect}. Replace the producer after this error."
        yield Cause("client defect", text, fix, _symptom(failed))
    else:
        yield Cause("no retry", text, "Repeat the call after a retriable error.", _symptom(failed))
