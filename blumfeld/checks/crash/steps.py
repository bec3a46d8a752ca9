"""The steps that several scenarios share."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final

from blumfeld.checks.crash import NotChecked
from blumfeld.checks.crash.baseline import Target
from blumfeld.checks.crash.run import Run
from blumfeld.checks.crash.waiting import HOLD_S, is_drained, settle

KILLED: Final = "is killed, and its held output is discarded"
REPEAT_CLEAN_RUN: Final = (
    "the service must behave as in the clean runs, so clear its state with --reset, and read its log with --report"
)
"""The advice if a request that the service sent in the clean runs did not come."""


def begin(run: Run, burst: Sequence[int], prepare: Callable[[], None] = lambda: None) -> None:
    """Feed the topics before that of `burst`, call `prepare`, and start the service with the burst."""
    baseline = run.baseline
    for topic in baseline.topics[: baseline.topics.index(baseline.inputs[burst[0]].topic)]:
        run.feed(baseline.inputs_of(topic))
        run.ensure_started()
        settle(run)
    prepare()
    run.feed(burst)
    run.ensure_started()


def start_fetching(run: Run) -> None:
    """Start the service unless it runs, and wait until it fetches."""
    run.ensure_started()
    if not run.until(lambda: run.is_fetching, restarts=False):
        raise NotChecked("the service did not fetch its input", advice=REPEAT_CLEAN_RUN)


def meet_fault(run: Run, target: Target, description: str, **fault: Any) -> None:
    """Run the service until a fault fires."""
    baseline = run.baseline
    begin(run, target.burst, lambda: run.add_fault(description, **fault))
    if not run.until(lambda: run.is_fetching, restarts=False):
        what = "did not fetch" if run.instances else "exited before it fetched"
        raise NotChecked(f"the service {what} its input", advice=REPEAT_CLEAN_RUN)
    idle_s = HOLD_S + 1.2 * max(baseline.commit_s, baseline.gap_s)
    run.until(lambda: run.fired or is_drained(run), idle_s=idle_s, restarts=False)
    if not run.fired and not run.has_skipped():  # some services commit only when the next record arrives
        run.feed(baseline.inputs_of(baseline.inputs[target.input].topic))
        run.until(lambda: run.fired or is_drained(run), restarts=False)
    if not run.fired and is_drained(run):  # the record is in the last batch
        run.instances[1].terminate(others_after_s=idle_s)
        run.note("the service gets SIGTERM, so that it writes its last batch")
        run.until(lambda: run.fired, restarts=False)
    if not run.fired:
        what = f"sent no matching {fault['api'].partition(',')[0]} request" if run.instances else "exited first"
        raise NotChecked(f"the fault did not fire, because the service {what}", advice=REPEAT_CLEAN_RUN)


def holding(topics: Sequence[str]) -> dict[str, Any]:
    """Return the arguments of a fault that holds the output to topics. Other writes pass."""
    description = f"the broker holds the service's output to {', '.join(topics)}: nothing is written or acknowledged"
    return {"description": description, "api": "produce", "action": "hold-request", "topics": topics}
