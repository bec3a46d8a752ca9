"""The usual fix for each kind of finding in each scenario."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from blumfeld.checks.crash.inputs import ODD_INPUT, ODDITIES

if TYPE_CHECKING:
    from blumfeld.checks.crash.waiting import Kind

_COMMIT_LAST: Final = (
    "Commit an offset only after the effects of its record are complete. Turn off automatic commits, wait until the "
    "broker has acknowledged the output and the database has committed, and then commit."
)
_FIXES: Final[dict[tuple[Kind, str], str]] = {
    ("lost", ""): _COMMIT_LAST,
    ("lost", "hold-output"): f"{_COMMIT_LAST} If the service skips IDs that it has seen, record an ID last too.",
    ("lost", "sigterm"): (
        "At SIGTERM, stop polling, finish the records in progress, flush the producer and check the results. Only then "
        "commit and close the consumer, which may commit automatically."
    ),
    ("lost", "retry-output"): (
        "Commit an offset only when all earlier records of its partition are complete too. If records are handled "
        "concurrently, a later one can finish first. Check the result of a write that has run out of retries."
    ),
    ("lost", "reject-output"): (
        "Check the result of every write: a flush also returns after a failure. If a write failed, send the input to a "
        "dead letter topic, or stop without committing it or any later offset, which blocks the partition until the "
        "cause is removed. Closing a consumer can commit too."
    ),
    ("lost", "outage"): (
        "Let the producer retry for longer than a broker restart takes, and check the result of every write. If a "
        "write failed, do not commit its input or any later offset."
    ),
    ("lost", "second-instance"): (
        "When partitions are revoked, finish their records, flush the producer, commit only the finished records, and "
        "discard their cached state. Do the same at SIGTERM."
    ),
    ("lost", ODD_INPUT): (
        "Handle errors for each record, not for the whole batch. Skip the odd record or send it to a dead letter "
        "topic, and go on with the others."
    ),
    ("stuck", ""): (
        "The service must resume from its committed offsets after a restart. Look for a lock or a half-written file "
        "that survives a kill, and for a redelivered record that fails, for example on a unique key."
    ),
    ("stuck", "outage"): (
        "Keep polling after a connection error or a failed commit. If the consumer's loop or thread ends, exit the "
        "process, so that it is restarted."
    ),
    ("stuck", "second-instance"): (
        "Keep polling after a rebalance has rejected a commit, and check the callbacks for assigned and revoked "
        "partitions. If the consumer's loop or thread ends, exit the process, so that it is restarted."
    ),
    ("stuck", ODD_INPUT): (
        "Catch the error for this record, including one from the deserializer. Skip the record or send it to a dead "
        "letter topic, and commit its offset. If stopping is intended, pass --accept {scenario}:stuck."
    ),
    ("no-exit", ""): (
        "At SIGTERM, end the poll loop, close the clients, and stop the other threads and child processes. An "
        "orchestrator kills a process that outlives its grace period."
    ),
    ("duplicated", ""): (
        "A record whose offset is not committed is delivered again. For a database, store an ID from the input under a "
        "unique key, in the same transaction as the effect; an ID that is generated or kept in memory does not survive "
        "a restart. For topics, write the output and the offsets in one Kafka transaction."
    ),
}
"""The fixes by kind and scenario. The empty name stands for all other scenarios."""


def usual_fix(kind: Kind, scenario: str) -> str:
    """Return the advice for a finding."""
    return _FIXES.get((kind, ODD_INPUT if scenario in ODDITIES else scenario), _FIXES[kind, ""]).format(
        scenario=scenario
    )
