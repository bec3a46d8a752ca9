"""Decide how long to wait for a service. Nothing here decides a verdict.

Invariants:
- Only the state after the service has stopped is recorded for the verdict.
- A service is left with uncommitted work only after its whole patience, or in a crash loop.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from blumfeld.checks.crash.run import Run
from blumfeld.checks.crash.verdict.judge import judge
from blumfeld.checks.crash.verdict.outcome import Outcome

QUIET_S: Final = 0.3
HOLD_S: Final = 6.0
"""The shortest time for which a fault waits for a commit. It exceeds the default interval of automatic commits."""
OUTPUT_HOLD_S: Final = 12.0
"""The time that a service gets to stop waiting for its held output. It exceeds a `flush(10)`."""
IDLE_WATCH_S: Final = 2.2
"""The time for which an idle service's requests to its dependencies are watched. It spans two polls a second apart."""
BRIEF_STOP_S: Final = 2.0
"""The time that a service gets after SIGTERM if it is not expected to exit."""
LOCK_TIMEOUTS: Final = 2
"""The further time for a lock to expire, as a multiple of `--timeout`."""
LATE_EFFECT_SHARE: Final = 1 / 3
"""The share of `--timeout` for which an effect may follow its commit, as from an outbox or a retry topic."""
LATE_EFFECT_SHARE_AFTER_LOSS: Final = 1 / 15


def is_drained(run: Run) -> bool:
    """Return whether a service that waits for full batches has all its input, and has stopped working on it."""
    baseline = run.baseline
    quiet_s = 2 * (QUIET_S + max(baseline.gap_s, baseline.commit_s))
    return baseline.waits_for_batches and run.has_fetched_all() and run.idle_s > quiet_s


def is_settled(run: Run) -> bool:
    """Return whether the service has committed all that it will without further input."""
    return run.has_committed_all() or is_drained(run)


def settle(run: Run) -> None:
    """Let the service handle its input so far, because the records of a later topic may refer to it."""
    run.until(lambda: run.is_fetching)
    run.until(lambda: is_settled(run), idle_s=HOLD_S)


class Waiter:
    """Watches which effects a run still lacks."""

    def __init__(self, run: Run) -> None:
        self.run = run
        self._seen: object = None
        self._outcomes: list[Outcome] = []
        self._missing_count = 0
        self._may_still_repeat = False

    def outstanding(self, *, is_final: bool = False) -> list[Outcome]:
        """Return what would count against the service if the run ended now."""
        record = self.run.record(is_final=is_final)
        seen = record.effects, record.commits, record.backlog, record.faults, len(record.inputs), len(record.deliveries)
        if seen != self._seen:
            self._seen, self._outcomes = seen, judge(self.run.baseline.evidence, record)
        found = [o for o in self._outcomes if o.needs or o.result in ("lost", "wrong", "stuck", "undecided")]
        missing_count = sum(len(outcome.effects) + len(outcome.inputs) for outcome in found)
        if missing_count < self._missing_count:
            self.run.note_progress()
        self._missing_count = missing_count
        return found

    def has_duplicates(self) -> bool:
        """Return whether the run already has effects that `--exactly-once` forbids."""
        self.outstanding()
        return any(outcome.result == "duplicated" for outcome in self._outcomes)

    def is_overtaken(self, places: Collection[str]) -> bool:
        """Return whether the service has committed an input whose effect in one of these places is missing."""
        return any(outcome.place in places and outcome.result != "stuck" for outcome in self.outstanding())

    def wait_while_output_is_held(self, places: Collection[str]) -> None:
        """Wait for a limited time until the service exits, or commits an input that lacks its effect in `places`."""
        run = self.run
        hold_s = OUTPUT_HOLD_S + run.baseline.commit_s  # an automatic commit follows only at its next interval
        run.deadline_s += hold_s
        if not run.until(lambda: self.is_overtaken(places), idle_s=hold_s, restarts=False) and run.instances:
            run.remarks.append(
                f"a service that gives up on its held output after more than {OUTPUT_HOLD_S:g} s also passes"
            )

    def is_finished(self) -> bool:
        """Return whether the service has done all that it will do with the inputs so far."""
        run, baseline, outstanding = self.run, self.run.baseline, self.outstanding()
        if not run.is_fetching or any(outcome.result == "stuck" for outcome in outstanding):
            return False
        if outstanding:
            share = LATE_EFFECT_SHARE_AFTER_LOSS if baseline.has_lost else LATE_EFFECT_SHARE
            return run.idle_s > min(share * run.service.timeout_s + 2 * baseline.gap_s, run.patience_s - QUIET_S)
        # A row or a total looks final before it is. Only the effects of single inputs show how far the service is.
        owners = [owner for _, owner in baseline.expectation.caused]
        has_state = any(owner is None or owner.is_shared for owner in owners)
        is_due = any(owner and owner.inputs[-1] in run.fed for owner in owners)
        if run.has_committed_all():
            return not (has_state and self._outcomes) or run.idle_s > QUIET_S + baseline.gap_s
        if self._may_still_repeat or has_state or not is_due:
            return run.idle_s > HOLD_S + 2 * baseline.commit_s
        return run.idle_s > QUIET_S

    def is_resting(self) -> bool:
        """Return whether the service is finished, or waits for more input."""
        return self.is_finished() or (is_drained(self.run) and not self.run.has_committed_all())

    def finish(self, *, restarts: bool = True) -> None:
        """Feed the remaining inputs, wait for the service, and stop it."""
        run, baseline = self.run, self.run.baseline
        # Without a new effect that follows the redelivered records, only a commit shows that they were handled.
        self._may_still_repeat = run.service.is_exactly_once and all(i in run.fed for i in baseline.effectful)
        for topic in baseline.topics:
            if run.fed and run.fed.keys().isdisjoint(baseline.inputs_of(topic)):
                run.ensure_started()
                settle(run)
            run.feed(baseline.inputs_of(topic))
        run.ensure_started()
        is_resting = run.until(self.is_resting, restarts=restarts) or self._outlasts_a_lock()
        is_early = is_resting and not self.is_finished()
        self._stop()
        if is_early and self.outstanding(is_final=True):  # it was not waiting for a full batch after all
            run.start()
            run.until(self.is_finished, restarts=restarts)
            self._stop()

    def _outlasts_a_lock(self) -> bool:
        """Wait longer for a service that is alive, because a lock from before a kill or a lost reply may yet expire."""
        run = self.run
        may_have_lock = "stop" in run.faults or run.service.dependencies is not None
        if not run.instances or not may_have_lock or run.excused or run.baseline.stays_stuck:
            return False
        run.baseline.stays_stuck = not run.until(self.is_resting, idle_s=LOCK_TIMEOUTS * run.service.timeout_s)
        return not run.baseline.stays_stuck

    def _stop(self) -> None:
        run = self.run
        run.behaviour = f"made no progress for {run.idle_s:.0f} s" if run.instances else f"exited {run.exits} times"
        wait_s = BRIEF_STOP_S if run.has_outlived_sigterm else None
        run.stop(wait_s=wait_s, why=", because the run is over")  # it may write its effects at shutdown
