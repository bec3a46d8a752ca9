"""Explain a failure under chaos mode from the events that the brokers observed. This module does no I/O.

Each request that failed is followed through the later events. A request that the client retried without consequences
explains nothing. The brokers cannot see why a test failed, so the causes are ranked: first those whose error appears in
the test's exception, then those that changed the records that a consumer received.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import Any, Final, Literal, NamedTuple, TypedDict, TypeVar, get_args

from blumfeld.control.evidence.events import (
    NO_RESPONSE,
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
from blumfeld.launch.evidence.events import client, in_order, library, offsets, partition, printable, setting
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
MAX_SHOWN: Final = 3
RANKING: Final[tuple[CauseKind, ...]] = get_args(CauseKind)
_OFTEN_HARMLESS: Final[tuple[CauseKind, ...]] = ("unread duplicate", "no retry", "rebalance", "possible client defect")
_REBALANCE_ERRORS: Final = frozenset(
    {"UNKNOWN_MEMBER_ID", "ILLEGAL_GENERATION", "REBALANCE_IN_PROGRESS", "STALE_MEMBER_EPOCH", "FENCED_MEMBER_EPOCH"}
)
_REBALANCE_SYMPTOMS: Final = "unknownmember|commitfailed|illegalgeneration|rebalanc|assignmentlost|stalemember"
_SYMPTOMS: Final = {
    NO_RESPONSE: "transport|disconnect|connection|networkexception",
    "NOT_LEADER_OR_FOLLOWER": "notleader",
    "COORDINATOR_LOAD_IN_PROGRESS": "loadinprogress|coordinatorisloading",
}
"""Patterns for the ways in which clients name an error, in lower case and without punctuation."""
_OWN_PRODUCER: Final = "If the producer is the test's own, change it there: the application may be correct."
_OWN_CONSUMER: Final = "If the consumer is the test's own, let the test accept repeats: the application may be correct."


class Cause(NamedTuple):
    """A possible cause of a failure. `symptom` is a pattern for the exception that it would raise in a client."""

    kind: CauseKind
    text: str
    symptom: str = ""


class Analysis(TypedDict):
    """The part of a chaos report that `explain` reads. Each cause has the fields of a `Cause`."""

    causes: list[dict[str, Any]]
    dropped_events: int


def analyse(logs: Sequence[Log]) -> Analysis:
    """Return the possible `causes` of a failure and the number of `dropped_events`, as JSON data."""
    events = in_order(logs)
    related: dict[tuple[object, ...], list[int]] = defaultdict(list)
    for index, event in enumerate(events):
        for subject in _subjects(event):
            related[subject].append(index)
    failed = [index for index, event in enumerate(events) if _is_relevant_failure(event)]
    causes: dict[Cause, None] = {}
    for index in failed[-MAX_FAILED_REQUESTS:]:
        event = events[index]
        following = {
            at
            for subject in _subjects(event)
            for at in islice((at for at in related[subject] if at > index), MAX_FOLLOWING_EVENTS)
        }
        causes.update(dict.fromkeys(_causes(event, [events[at] for at in sorted(following)])))
    return {
        "causes": [cause._asdict() for cause in causes],
        "dropped_events": sum(log["dropped"] for log in logs) + len(failed[:-MAX_FAILED_REQUESTS]),
    }


def explain(analysis: Analysis, failure: str = "") -> list[str]:
    """Return the first lines of a chaos report. `failure` is the message of the test's exception, if it is known."""
    letters = re.sub(r"[^a-z]", "", failure.lower())
    causes = [Cause(**cause) for cause in analysis["causes"]]
    named = {cause for cause in causes if cause.symptom and re.search(cause.symptom, letters)}
    causes.sort(key=lambda cause: (cause not in named, RANKING.index(cause.kind)))
    first_of_kind: dict[CauseKind, Cause] = {}
    for cause in causes:
        first_of_kind.setdefault(cause.kind, cause)
    shown = list(first_of_kind.values())[:MAX_SHOWN]
    label = "Possible cause" if shown and shown[0].kind in _OFTEN_HARMLESS and not named else "Likely cause"
    lines = [f"{'Also observed' if index else label}: {cause.text}" for index, cause in enumerate(shown)]
    if len(causes) > len(shown):
        lines.append(f"{len(causes) - len(shown)} more observation(s) are not shown.")
    if not causes:
        lines.append(
            "The evidence does not explain this failure: the brokers saw no duplicate, redelivery, reordering or "
            "missing retry. Check whether the test also fails without chaos, or allows too little time for a retry."
        )
    if dropped := analysis["dropped_events"]:
        lines.append(f"The evidence is incomplete: {dropped} event(s) exceeded a limit and were dropped.")
    return lines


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


def _causes(failed: Event, later: Sequence[Event]) -> Iterator[Cause]:
    match failed:
        case Write():
            yield from _explain_write(failed, later)
        case Read():
            yield from _explain_read(failed, later)
        case Commit():
            yield from _explain_commit(failed, later)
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
    equivalent = "" if library(failed) else " or its equivalent"
    fix = f"Set {setting(failed, 'idempotence')}{equivalent}. {_OWN_PRODUCER}"
    if not retries:
        fate = "The records were written all the same" if failed.offset >= 0 else "The records were not written"
        is_closed = failed.error == NO_RESPONSE
        if is_closed:
            fate += ", and any writes queued behind them on the closed connection were lost"
        text = (
            f"A write to {where} by {producer} failed with {_outcome(failed)}, which is retriable, and no retry "
            f"arrived. {fate}. Raise `{setting(failed, 'retries')}`, and wait for each delivery result."
        )
        yield Cause("write not retried" if failed.offset < 0 or is_closed else "no retry", text, _symptom(failed))
    elif written is not None and failed.offset >= 0:
        copy = written.offset + written.digests.index(first)
        if copy != failed.offset and not (failed.idempotent and _has_offset(retries, failed.offset)):
            reads = _in_partition(later, Read, failed)
            is_read = any(read.offset <= copy < read.end for read in reads)
            text = f"Offsets {failed.offset} and {copy} of {where} are the same record, "
            text += f"resent after {_outcome(failed)} by {producer}"
            if failed.idempotent:
                text += ". Idempotence covers only the client's own retries. Do not resend from the application."
            else:
                text += f", which is not idempotent. {fix}"
            text += "" if is_read else " No consumer fetched the second copy."
            yield Cause("duplicate" if is_read else "unread duplicate", text)
    elif written is not None and not failed.idempotent:
        # A write on another connection to the same broker is another producer's, whose order does not matter.
        overtaking = (write for write in writes if write.connection in (failed.connection, written.connection))
        ahead = next((write for write in overtaking if 0 <= write.offset < written.offset), None)
        if ahead is not None:
            text = (
                f"Records in {where} are out of order: {producer} retried a write after {_outcome(failed)}, and it was "
                f"stored at offset {written.offset}, behind a later write at offset {ahead.offset}. {fix}"
            )
            yield Cause("reordering", text)


def _has_offset(writes: Iterable[Write], offset: int) -> bool:
    return any(write.offset == offset for write in writes)


def _explain_read(failed: Read, later: Sequence[Event]) -> Iterator[Cause]:
    if not _by_client(later, Position, failed):
        text = (
            f"A fetch from {partition(failed)} by consumer {client(failed)} failed with {failed.error}, which is "
            "retriable, and no retry arrived. Keep polling until the expected records arrive."
        )
        yield Cause("no retry", text, _symptom(failed))


def _explain_commit(failed: Commit, later: Sequence[Event]) -> Iterator[Cause]:
    commits = _in_group(_in_partition(later, Commit, failed), Commit, failed)
    subject = f"commit of client {client(failed)} for group `{printable(failed.group)}`"
    if failed.error in _REBALANCE_ERRORS:
        yield _explain_rebalance(failed, later, f"A rebalance rejected a {subject} with {failed.error}")
    elif not commits:
        text = (
            f"A {subject} failed with {_outcome(failed)}, which is retriable, and no retry arrived. Retry the commit, "
            "and wait for its result before closing the consumer."
        )
        yield Cause("no retry", text, _symptom(failed))
    elif failed.error == "COORDINATOR_LOAD_IN_PROGRESS" and not failed.transactional_id:
        version = _librdkafka_version(failed)
        if (2, 4) <= version < (2, 12) and not commits[0].error:
            text = (
                f"A {subject} succeeded on its retry, but librdkafka {'.'.join(map(str, version))} may still return "
                f"{failed.error} from a synchronous commit. This is a defect of the client. "
                "Upgrade librdkafka to 2.12 or later."
            )
            is_last = all(commit.offset == failed.offset for commit in commits)
            yield Cause("client defect" if is_last else "possible client defect", text, _symptom(failed))


def _librdkafka_version(event: Event) -> tuple[int, ...]:
    """Return the version of librdkafka, which bindings put last in their own version, or () for another library."""
    found = re.findall(r"(\d{1,9})\.(\d{1,9})\.(\d{1,9})", event.version)
    return tuple(map(int, found[-1])) if found and library(event) == "librdkafka" else ()


def _explain_rebalance(failed: Commit, later: Sequence[Event], start: str) -> Cause:
    positions = {id(event): index for index, event in enumerate(later)}
    # A fetch names no group, so the group's next consumer is the client that asks for the committed offset.
    for resumed in _in_group(_in_partition(later, Committed, failed), Committed, failed):
        after = [event for event in later[positions[id(resumed)] + 1 :] if not event.error]
        for read in _by_client(after, Read, resumed):
            if resumed.offset <= read.offset < failed.offset and not resumed.own:
                again = f"{offsets(read.offset, min(read.end, failed.offset))} of {partition(failed)}"
                fix = "Make the processing idempotent, for example by skipping IDs that it has seen."
                if failed.transactional_id:
                    fix = "Abort the transaction, and keep all effects of the processing inside it."
                text = f"{start}, and consumer {client(read)} then received {again} again. {fix} {_OWN_CONSUMER}"
                return Cause("redelivery", text, _REBALANCE_SYMPTOMS)
        for reset in _by_client(after, Latest, resumed):
            reads = _by_client(after, Read, resumed)
            is_skipped = not any(read.offset < reset.offset for read in reads)
            if resumed.offset < 0 and reset.offset > failed.offset and is_skipped:
                text = (
                    f"{start}. The group had no committed offset, so the consumer restarted at the end of "
                    f"{partition(failed)}, past {offsets(failed.offset, reset.offset)}. "
                    f"Set {setting(reset, 'earliest')}."
                )
                return Cause("skipped records", text, _REBALANCE_SYMPTOMS)
    if any(not commit.error for commit in _in_group(later, Commit, failed)):
        text = f"{start}. The group recovered without a redelivery. Expect failed commits and revoked partitions."
        return Cause("rebalance", text, _REBALANCE_SYMPTOMS)
    if _in_group(later, Leave, failed):
        fate = "The consumer then closed without another successful commit"
    elif any(event.is_join for event in _in_group(later, Member, failed)):
        fate = "The consumer began to rejoin, but had committed nothing more when the test ended"
    else:
        fate = "The consumer never rejoined the group, so it crashed, closed or stopped polling"
    text = (
        f"{start}. {fate}. Catch the commit's error and keep polling. If the application exits by design, or the test "
        "expects every commit to succeed, exempt the test from rebalances."
    )
    return Cause("consumer stopped", text, _REBALANCE_SYMPTOMS)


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
        text += f" This is a defect of the client: {defect}. Replace the producer after this error."
        yield Cause("client defect", text, _symptom(failed))
    else:
        hint = "" if library(failed) else f" If the client is kafkajs, this is a known defect: {defect}."
        yield Cause("no retry", f"{text} Repeat the call after a retriable error.{hint}", _symptom(failed))
