"""Name the cause of a finding from the record of its run, and give the fix. This module does no I/O."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from blumfeld.checks.crash.inputs import ODD_INPUT, ODDITIES
from blumfeld.checks.crash.verdict.content import has_rows
from blumfeld.checks.crash.verdict.expectation import Expectation
from blumfeld.checks.crash.verdict.outcome import Kind, Outcome
from blumfeld.checks.crash.verdict.record import Fed, RunRecord
from blumfeld.checks.crash.verdict.values import FORGOTTEN

EARLY_COMMIT: Final = "early-commit"
OUT_OF_ORDER: Final = "commit-out-of-order"
UNCONFIRMED_DEAD_LETTER: Final = "unconfirmed-dead-letter"
FIXES: Final = {
    EARLY_COMMIT: (
        "Commit an offset only after the effects of its record are complete. Turn off automatic commits, wait until "
        "the broker has acknowledged the output and the database has committed, and then commit."
    ),
    UNCONFIRMED_DEAD_LETTER: (
        "Treat a dead letter like any other output: wait until the broker has acknowledged it, check the result, and "
        "only then commit its input or any later offset."
    ),
    "skipped-input": (
        "Use the same group.id at every start, and begin at its committed offsets instead of seeking to the end."
    ),
    "skipped-redelivery": (
        "The commit is in the right place, but the service takes a half-finished input for a duplicate. Write the "
        "remaining rows and records also when the row or ID exists, or store all of them in one transaction, with an "
        "outbox for the output records."
    ),
    "unfinished-shutdown": (
        "At SIGTERM, stop polling, finish the records in progress, flush the producer and check the results. Only then "
        "commit and close the consumer, which may commit automatically."
    ),
    OUT_OF_ORDER: (
        "Commit an offset only when all earlier records of its partition are complete too. If records are handled "
        "concurrently, a later one can finish first. Check the result of a write that has run out of retries."
    ),
    "ignored-error": (
        "Check the result of every write: a flush also returns after a failure. If a write failed, retry it, send the "
        "input to a dead letter topic, or stop without committing it or any later offset. Closing a consumer can "
        "commit too."
    ),
    "ignored-failure": (
        "Check the result of every request to a database or an API, including the HTTP status. If it failed, retry "
        "it, send the input to a dead letter topic, or exit without committing it or any later offset. Do not commit "
        "in a finally block or after the last retry. If the service skips the IDs that it has seen, store an ID in "
        "the same transaction as its rows, or after them."
    ),
    "unfinished-rebalance": (
        "When partitions are revoked, finish their records, flush the producer, commit only the finished records, and "
        "discard their cached state. Do the same at SIGTERM."
    ),
    "dropped-batch": (
        "Handle errors for each record, not for the whole batch. Skip the odd record or send it to a dead letter "
        "topic, and go on with the others."
    ),
    "forgotten-state": (
        "Store the state before the commit, in a database or a compacted topic, and load it whenever partitions are "
        "assigned. If the field is meant to start again with each process, pass --ignore-field."
    ),
    "no-recovery": (
        "The service must resume from its committed offsets after a restart. Look for a lock or a half-written file "
        "that survives a kill, and for a redelivered record that fails, for example on a unique key. If the service "
        "waits for a lock to expire, shorten the lock's time to live or raise --timeout."
    ),
    "stopped-polling": (
        "Keep polling after a connection error, a failed commit or a rebalance, and check the callbacks for assigned "
        "and revoked partitions. If the consumer's loop or thread ends, exit the process, so that it is restarted."
    ),
    "no-reconnect": (
        "After a failed request, open a new connection and handle the record again, or exit the process, so that it "
        "is restarted. The first attempt may have been applied, so expect its unique key to exist. If the service "
        "only waits longer before it retries, raise --timeout."
    ),
    "blocking-record": (
        "Catch the error for this record, including one from the deserializer. Skip the record or send it to a dead "
        "letter topic, and commit its offset. If stopping is intended, pass --accept {scenario}:stuck."
    ),
    "ignored-sigterm": (
        "At SIGTERM, end the poll loop, close the clients, and stop the other threads and child processes. An "
        "orchestrator kills a process that outlives its grace period."
    ),
    "unsafe-retry": (
        "A request that ends in a connection error or a timeout may have been applied. Check for the input's ID inside "
        "the transaction that is retried, and send the same idempotency key with every attempt. If the field counts "
        "attempts, pass --ignore-field."
    ),
    "no-deduplication": (
        "A record whose offset is not committed is delivered again. For a database, store an ID from the input under a "
        "unique key, in the same transaction as the change; an ID that is generated or kept in memory does not survive "
        "a restart. For topics, write the output and the offsets in one Kafka transaction. For an API, derive an "
        "idempotency key from the input. If the field counts attempts, pass --ignore-field."
    ),
}
"""The fix for each cause."""
COMMIT_CAUSES: Final = {
    "sigterm": "unfinished-shutdown",
    "retry-output": OUT_OF_ORDER,
    "reject-output": "ignored-error",
    "outage": "ignored-error",
    "second-instance": "unfinished-rebalance",
    "fail-dependency": "ignored-failure",
    "lose-reply": "ignored-failure",
}
"""Why a service that usually commits last commits too early in a scenario."""
_ODD_SCENARIOS: Final = (ODD_INPUT, *ODDITIES)
_FAILING_REQUESTS: Final = ("fail-dependency", "lose-reply")


def find_cause(
    kind: Kind, scenario: str, outcomes: Sequence[Outcome], record: RunRecord, expectation: Expectation
) -> tuple[str, str]:
    """Return the name of a finding's cause, and a sentence with the evidence for it or an empty string."""
    match kind:
        case "lost":
            return _cause_of_loss(scenario, outcomes, record, expectation)
        case "wrong":
            is_forgotten = any(outcome.reason == FORGOTTEN for outcome in outcomes)
            cause = "forgotten-state" if is_forgotten else COMMIT_CAUSES.get(scenario, EARLY_COMMIT)
            return cause, FORGOTTEN if is_forgotten else outcomes[0].reason
        case "stuck" if scenario in _ODD_SCENARIOS:
            return "blocking-record", ""
        case "stuck" if scenario in _FAILING_REQUESTS and "stop" not in record.faults:
            return "no-reconnect", ""
        case "stuck":
            return "no-recovery" if "stop" in record.faults else "stopped-polling", ""
        case "no-exit":
            return "ignored-sigterm", ""
        case "duplicated":
            is_retry = scenario in ("hold-dependency", *_FAILING_REQUESTS) and not is_redelivered(outcomes, record)
            return "unsafe-retry" if is_retry else "no-deduplication", ""


def is_redelivered(outcomes: Sequence[Outcome], record: RunRecord) -> bool:
    """Return whether an input of these outcomes was delivered again."""
    inputs = {index for outcome in outcomes for index in outcome.inputs} or record.fed.keys()
    return any(index in record.redeliveries for index in inputs)


def _cause_of_loss(
    scenario: str, outcomes: Sequence[Outcome], record: RunRecord, expectation: Expectation
) -> tuple[str, str]:
    inputs = {index for outcome in outcomes for index in outcome.inputs} or set(record.fed)
    if any(not record.fetches[index] for index in inputs):
        return "skipped-input", "The service skips the records that arrive while it is stopped."
    if scenario in _ODD_SCENARIOS:
        return "dropped-batch", ""
    cells = [cell for cell in expectation.cells(record.effects) if cell.owner and inputs & {*cell.owner.inputs}]
    # An input that a stop left uncommitted had a second chance, so an early commit is not what lost it.
    pending = {index for stop in record.snapshots for index in stop.fed - stop.committed if record.fetches[index] > 1}
    is_missing_at_redelivery = all(outcome.inputs and min(outcome.inputs) in pending for outcome in outcomes)
    has_row = any(has_rows(cell.place) and cell not in expectation.idle and not cell.is_shared for cell in cells)
    if stages := sorted({cell.place for cell in cells} & record.consumed):
        return COMMIT_CAUSES.get(scenario, EARLY_COMMIT), f"The input reached {stages[0]}, which the service consumes."
    if is_missing_at_redelivery:
        evidence = "The input was delivered again, but the service did not repeat the missing write"
        return "skipped-redelivery", f"{evidence}{'; its row already existed' * has_row}."
    cause = COMMIT_CAUSES.get(scenario, EARLY_COMMIT)
    if has_row and not has_rows(outcomes[0].place):
        return cause, "The input has a row; if that is an outbox, mark it as sent only after the acknowledgement."
    if not (found := _overtaker(inputs, record, expectation)):
        return cause, ""
    fed, has_effect = found
    commit = f"The service committed offset {fed.offset + 1} of {fed.partition[0]}-{fed.partition[1]}"
    if has_effect and cause in (EARLY_COMMIT, OUT_OF_ORDER):
        return OUT_OF_ORDER, f"{commit} when offset {fed.offset} was complete, but an earlier record was not."
    # An ignored error looks the same, and so does an early commit of a batch whose last input has no effect.
    return cause, f"{commit}. If it handles records concurrently, a commit must wait for all earlier ones."


def _overtaker(lost: set[int], record: RunRecord, expectation: Expectation) -> tuple[Fed, bool] | None:
    """Return a later input whose commit has passed a lost one, and whether it had an effect of its own by then.

    Return None if the last commit of a partition before the stop was for a lost input itself.
    """
    if not (stop := next((stop for stop in record.snapshots if lost & stop.committed), None)):
        return None
    last = {record.fed[index].partition: index for index in sorted(stop.committed)}
    overtakers = {last[record.fed[index].partition] for index in lost & stop.committed}
    if overtakers & lost:
        return None
    cells = [cell for cell in expectation.cells(stop.effects) if not cell.is_shared and cell not in expectation.idle]
    with_effect = overtakers & {index for cell in cells if cell.owner for index in cell.owner.inputs}
    return record.fed[min(with_effect or overtakers)], bool(with_effect)
