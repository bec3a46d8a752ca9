"""Explain a failure under chaos mode from the events that the brokers observed. This module does no I/O.

Each request that failed is followed through the later events. A request that the client retried without consequences
explains nothing. The brokers cannot see why a test failed, so the causes are ranked: first those whose error appears in
the test's exception, then those that changed the records that a consumer received.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import islice
from typing import Any, Final, NamedTuple

from blumfeld.launch.evidence.events import Event, client, in_order, library, offsets, partition, printable, setting
from blumfeld.protocol.errors import ErrorCode

MAX_FAILED_REQUESTS: Final = 500
MAX_FOLLOWING_EVENTS: Final = 2_000
MAX_SHOWN: Final = 3
RANKING: Final = (
    *("duplicate", "redelivery", "skipped records", "reordering", "write not retried", "client defect"),
    *("unread duplicate", "consumer stopped", "no retry", "rebalance", "possible client defect"),
)
"""The kinds of causes, starting with the one that most often fails a test."""
_OFTEN_HARMLESS: Final = frozenset({"unread duplicate", "no retry", "rebalance", "possible client defect"})
_NO_RESPONSE: Final = "NO_RESPONSE"
_REBALANCE_ERRORS: Final = frozenset(
    {"UNKNOWN_MEMBER_ID", "ILLEGAL_GENERATION", "REBALANCE_IN_PROGRESS", "STALE_MEMBER_EPOCH", "FENCED_MEMBER_EPOCH"}
)
_REBALANCE_SYMPTOMS: Final = "unknownmember|commitfailed|illegalgeneration|rebalanc|assignmentlost|stalemember"
_SYMPTOMS: Final = {
    _NO_RESPONSE: "transport|disconnect|connection|networkexception",
    "NOT_LEADER_OR_FOLLOWER": "notleader",
    "COORDINATOR_LOAD_IN_PROGRESS": "loadinprogress|coordinatorisloading",
}
"""Patterns for the ways in which clients name an error, in lower case and without punctuation."""
_OWN_PRODUCER: Final = "If the producer is the test's own, change it there: the application may be correct."
_OWN_CONSUMER: Final = "If the consumer is the test's own, let the test accept repeats: the application may be correct."


class Cause(NamedTuple):
    """A possible cause of a failure. `symptom` is a pattern for the exception that it would raise in a client."""

    kind: str
    text: str
    symptom: str = ""


def analyse(logs: Sequence[Mapping[str, Any]]) -> dict[str, Any]:
    """Return the possible `causes` of a failure and the number of `dropped_events`, as JSON data."""
    events = in_order(logs)
    related: dict[tuple[Any, ...], list[Event]] = defaultdict(list)
    for index, event in enumerate(events):
        for subject in _subjects(event):
            related[subject].append({**event, "index": index})
    failed = [index for index, event in enumerate(events) if _is_relevant_failure(event)]
    causes: dict[Cause, None] = {}
    for index in failed[-MAX_FAILED_REQUESTS:]:
        event = events[index]
        following = {
            other["index"]: other
            for subject in _subjects(event)
            for other in islice((other for other in related[subject] if other["index"] > index), MAX_FOLLOWING_EVENTS)
        }
        causes.update(dict.fromkeys(_EXPLAINERS[event["kind"]](event, [following[at] for at in sorted(following)])))
    return {
        "causes": [cause._asdict() for cause in causes],
        "dropped_events": sum(log["dropped"] for log in logs) + len(failed[:-MAX_FAILED_REQUESTS]),
    }


def explain(analysis: Mapping[str, Any], failure: str = "") -> list[str]:
    """Return the first lines of a chaos report. `failure` is the message of the test's exception, if it is known."""
    letters = re.sub(r"[^a-z]", "", failure.lower())
    causes = [Cause(**cause) for cause in analysis["causes"]]
    named = {cause for cause in causes if cause.symptom and re.search(cause.symptom, letters)}
    causes.sort(key=lambda cause: (cause not in named, RANKING.index(cause.kind)))
    first_of_kind: dict[str, Cause] = {}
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


def _subjects(event: Event) -> Iterator[tuple[Any, ...]]:
    """Yield the partition, group and transactional ID that an event concerns."""
    if "partition" in event:
        yield event["cluster_id"], "partition", event["topic"], event["partition"]
    for name in ("group", "transactional_id"):
        if event.get(name):
            yield event["cluster_id"], name, event[name]


def _is_relevant_failure(event: Event) -> bool:
    error = event["error"]
    if not error or event["own"] or event["kind"] not in _EXPLAINERS:
        return False
    if event["kind"] == "commit" and error in _REBALANCE_ERRORS:
        return True
    # A topic that a test creates or deletes causes these errors without any fault.
    return error == _NO_RESPONSE or (ErrorCode[error].retriable and not error.startswith("UNKNOWN_TOPIC"))


def _select(events: Iterable[Event], kind: str, like: Event, *keys: str) -> list[Event]:
    """Return the events of a kind that have the same values for `keys` as the event `like`."""
    return [event for event in events if event["kind"] == kind and all(event[key] == like[key] for key in keys)]


def _outcome(event: Event) -> str:
    return "a lost response" if event["error"] == _NO_RESPONSE else str(event["error"])


def _symptom(event: Event) -> str:
    return _SYMPTOMS.get(event["error"]) or str(event["error"]).replace("_", "").lower()


def _explain_write(failed: Event, later: Sequence[Event]) -> Iterator[Cause]:
    if not failed["digests"]:
        return
    first, where, producer = failed["digests"][0], partition(failed), f"producer {client(failed)}"
    writes = _select(later, "write", failed, "client_id", "topic", "partition")
    retries = [write for write in writes if first in write["digests"]]
    written = next((write for write in retries if write["offset"] >= 0), None)
    equivalent = "" if library(failed) else " or its equivalent"
    fix = f"Set {setting(failed, 'idempotence')}{equivalent}. {_OWN_PRODUCER}"
    if not retries:
        fate = "The records were written all the same" if failed["offset"] >= 0 else "The records were not written"
        is_closed = failed["error"] == _NO_RESPONSE
        if is_closed:
            fate += ", and any writes queued behind them on the closed connection were lost"
        text = (
            f"A write to {where} by {producer} failed with {_outcome(failed)}, which is retriable, and no retry "
            f"arrived. {fate}. Raise `{setting(failed, 'retries')}`, and wait for each delivery result."
        )
        yield Cause("write not retried" if failed["offset"] < 0 or is_closed else "no retry", text, _symptom(failed))
    elif written is not None and failed["offset"] >= 0:
        copy = written["offset"] + written["digests"].index(first)
        if copy != failed["offset"] and not (failed["idempotent"] and _has_offset(retries, failed["offset"])):
            reads = _select(later, "read", failed, "topic", "partition")
            is_read = any(read["offset"] <= copy < read["end"] for read in reads)
            text = f"Offsets {failed['offset']} and {copy} of {where} are the same record, "
            text += f"resent after {_outcome(failed)} by {producer}"
            if failed["idempotent"]:
                text += ". Idempotence covers only the client's own retries. Do not resend from the application."
            else:
                text += f", which is not idempotent. {fix}"
            text += "" if is_read else " No consumer fetched the second copy."
            yield Cause("duplicate" if is_read else "unread duplicate", text)
    elif written is not None and not failed["idempotent"]:
        # A write on another connection to the same broker is another producer's, whose order does not matter.
        overtaking = (write for write in writes if write["connection"] in (failed["connection"], written["connection"]))
        ahead = next((write for write in overtaking if 0 <= write["offset"] < written["offset"]), None)
        if ahead is not None:
            text = (
                f"Records in {where} are out of order: {producer} retried a write after {_outcome(failed)}, and it was "
                f"stored at offset {written['offset']}, behind a later write at offset {ahead['offset']}. {fix}"
            )
            yield Cause("reordering", text)


def _has_offset(writes: Iterable[Event], offset: int) -> bool:
    return any(write["offset"] == offset for write in writes)


def _explain_read(failed: Event, later: Sequence[Event]) -> Iterator[Cause]:
    if not _select(later, "position", failed, "client_id", "topic", "partition"):
        text = (
            f"A fetch from {partition(failed)} by consumer {client(failed)} failed with {failed['error']}, which is "
            "retriable, and no retry arrived. Keep polling until the expected records arrive."
        )
        yield Cause("no retry", text, _symptom(failed))


def _explain_commit(failed: Event, later: Sequence[Event]) -> Iterator[Cause]:
    commits = _select(later, "commit", failed, "group", "topic", "partition")
    subject = f"commit of client {client(failed)} for group `{printable(failed['group'])}`"
    if failed["error"] in _REBALANCE_ERRORS:
        yield _explain_rebalance(failed, later, f"A rebalance rejected a {subject} with {failed['error']}")
    elif not commits:
        text = (
            f"A {subject} failed with {_outcome(failed)}, which is retriable, and no retry arrived. Retry the commit, "
            "and wait for its result before closing the consumer."
        )
        yield Cause("no retry", text, _symptom(failed))
    elif failed["error"] == "COORDINATOR_LOAD_IN_PROGRESS" and not failed["transactional_id"]:
        version = _librdkafka_version(failed)
        if (2, 4) <= version < (2, 12) and not commits[0]["error"]:
            text = (
                f"A {subject} succeeded on its retry, but librdkafka {'.'.join(map(str, version))} may still return "
                f"{failed['error']} from a synchronous commit. This is a defect of the client. "
                "Upgrade librdkafka to 2.12 or later."
            )
            is_last = all(commit["offset"] == failed["offset"] for commit in commits)
            yield Cause("client defect" if is_last else "possible client defect", text, _symptom(failed))


def _librdkafka_version(event: Event) -> tuple[int, ...]:
    """Return the version of librdkafka, which bindings put last in their own version, or () for another library."""
    found = re.findall(r"(\d{1,9})\.(\d{1,9})\.(\d{1,9})", event["version"])
    return tuple(map(int, found[-1])) if found and library(event) == "librdkafka" else ()


def _explain_rebalance(failed: Event, later: Sequence[Event], start: str) -> Cause:
    # A fetch names no group, so the group's next consumer is the client that asks for the committed offset.
    for resumed in _select(later, "committed", failed, "group", "topic", "partition"):
        after = [event for event in later if event["index"] > resumed["index"] and not event["error"]]
        for read in _select(after, "read", resumed, "client_id", "topic", "partition"):
            if resumed["offset"] <= read["offset"] < failed["offset"] and not resumed["own"]:
                again = f"{offsets(read['offset'], min(read['end'], failed['offset']))} of {partition(failed)}"
                fix = "Make the processing idempotent, for example by skipping IDs that it has seen."
                if failed["transactional_id"]:
                    fix = "Abort the transaction, and keep all effects of the processing inside it."
                text = f"{start}, and consumer {client(read)} then received {again} again. {fix} {_OWN_CONSUMER}"
                return Cause("redelivery", text, _REBALANCE_SYMPTOMS)
        for reset in _select(after, "latest", resumed, "client_id", "topic", "partition"):
            reads = _select(after, "read", resumed, "client_id", "topic", "partition")
            is_skipped = not any(read["offset"] < reset["offset"] for read in reads)
            if resumed["offset"] < 0 and reset["offset"] > failed["offset"] and is_skipped:
                text = (
                    f"{start}. The group had no committed offset, so the consumer restarted at the end of "
                    f"{partition(failed)}, past {offsets(failed['offset'], reset['offset'])}. "
                    f"Set {setting(reset, 'earliest')}."
                )
                return Cause("skipped records", text, _REBALANCE_SYMPTOMS)
    if any(not commit["error"] for commit in _select(later, "commit", failed, "group")):
        text = f"{start}. The group recovered without a redelivery. Expect failed commits and revoked partitions."
        return Cause("rebalance", text, _REBALANCE_SYMPTOMS)
    if _select(later, "leave", failed, "group"):
        fate = "The consumer then closed without another successful commit"
    elif any(event["is_join"] for event in _select(later, "member", failed, "group")):
        fate = "The consumer began to rejoin, but had committed nothing more when the test ended"
    else:
        fate = "The consumer never rejoined the group, so it crashed, closed or stopped polling"
    text = (
        f"{start}. {fate}. Catch the commit's error and keep polling. If the application exits by design, or the test "
        "expects every commit to succeed, exempt the test from rebalances."
    )
    return Cause("consumer stopped", text, _REBALANCE_SYMPTOMS)


def _explain_end(failed: Event, later: Sequence[Event]) -> Iterator[Cause]:
    if failed["api"] != "END_TXN" or _select(later, "end", failed, "transactional_id", "api", "committed"):
        return
    text = (
        f"The {'commit' if failed['committed'] else 'abort'} of transaction `{printable(failed['transactional_id'])}` "
        f"by producer {client(failed)} failed with {_outcome(failed)}, which is retriable, and no retry arrived."
    )
    defect = "kafkajs 2.2.4 does not retry EndTxn, and can then neither commit nor abort"
    if library(failed) == "kafkajs":
        text += f" This is a defect of the client: {defect}. Replace the producer after this error."
        yield Cause("client defect", text, _symptom(failed))
    else:
        hint = "" if library(failed) else f" If the client is kafkajs, this is a known defect: {defect}."
        yield Cause("no retry", f"{text} Repeat the call after a retriable error.{hint}", _symptom(failed))


_EXPLAINERS: Final = {"write": _explain_write, "read": _explain_read, "commit": _explain_commit, "end": _explain_end}
