"""The scenario `sigterm`."""

from __future__ import annotations

from typing import Final

from blumfeld.checks.crash import NotChecked
from blumfeld.checks.crash.steps import begin, holding, meet_fault
from blumfeld.checks.crash.waiting import Waiter, is_drained

HOLD_AFTER_SIGTERM_S: Final = 1.5


def sigterm(waiter: Waiter, topic: str | None) -> None:
    run, target = waiter.run, waiter.run.baseline.target(output=topic)
    if topic is not None:
        meet_fault(run, target, **holding([topic]))
    else:
        before: set[str] = set()
        begin(
            run, target.burst, lambda: before.update(map(str, (*run.effects(), *run.baseline.evidence.clean[0].idle)))
        )

        def has_begun() -> bool:
            has_effect = not before.issuperset(map(str, run.effects()))
            return run.is_fetching and (has_effect or run.has_committed_all() or is_drained(run))

        if not run.until(has_begun, restarts=False):
            raise NotChecked("the service wrote nothing before SIGTERM was due")
    held = [topic] if topic else []

    def is_kill_due(since_signal_s: float) -> bool:
        if not held:
            return False
        if waiter.is_overtaken(held):
            return True
        if since_signal_s > HOLD_AFTER_SIGTERM_S:  # the service waits for its output, as it should
            held.clear()
            run.note("the broker writes the held output")
            run.release(discard=False)
        return False

    run.stop(is_kill_due=is_kill_due)
    waiter.finish()
