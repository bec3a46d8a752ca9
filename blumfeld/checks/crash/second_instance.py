"""The scenario `second-instance`: a rebalance while the first instance's output is held.

The run keeps inputs for the time before, during and after the rebalance. If those in the middle have no output, a
variant holds the output from the first input on.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from blumfeld.checks.crash import NotChecked, hints
from blumfeld.checks.crash.run import INSTANCE_VARIABLE, Run
from blumfeld.checks.crash.steps import KILLED, REPEAT_CLEAN_RUN, begin, holding, start_fetching
from blumfeld.checks.crash.waiting import HOLD_S, Waiter
from blumfeld.control.evidence.events import End, Member

HOLD_IN_REBALANCE_S: Final = 4.0
"""The time for which output is held after a second instance joins. The first notices it within a heartbeat of 3 s."""
_OWN: Final = f"from ${INSTANCE_VARIABLE}, which is 1 or 2"
_NOTHING_HELD: Final = (
    "no output was in flight when the second instance joined; "
    "add inputs for which the service writes a record, and enough of them to fill its batch"
)


def second_instance(waiter: Waiter, _: str | None) -> None:
    """Let a second instance join and leave while inputs arrive."""
    run, burst, outputs = waiter.run, waiter.run.baseline.target().burst, waiter.run.baseline.outputs
    begin(run, burst[: max(len(burst) // 3, 1)])
    if not run.until(waiter.is_resting, restarts=False):
        raise NotChecked("the first instance did not handle its input", advice=REPEAT_CLEAN_RUN)
    if not _groups(run):
        raise NotChecked("the service assigns its partitions without a group", applies=False)
    if all(count == 1 for count in run.broker.partition_counts.values()):
        raise NotChecked("the seed gives the input only one partition")
    meeting = burst[: len(burst) * 2 // 3]
    if outputs:  # the partitions are then revoked while output is in flight
        run.add_fault(**holding(outputs))
        run.feed(meeting)
        run.until(lambda: run.fired or waiter.is_resting(), idle_s=HOLD_S)
        if not run.fired:
            run.unexercised, run.variants = _NOTHING_HELD, {"at the first output": _join_at_first_output}
    else:
        run.remarks.append("no output was held during the rebalance, because the service writes to no topic")
    _join(waiter, meeting, burst)


def _join_at_first_output(run: Run) -> None:
    """Feed inputs until the hold fires, and then let the second instance join."""
    waiter, baseline = Waiter(run), run.baseline
    target = baseline.target(output=baseline.outputs[0])
    begin(run, target.burst, partial(run.add_fault, **holding(baseline.outputs)))
    start_fetching(run)
    for inputs in target.burst, baseline.inputs_of(baseline.inputs[target.input].topic):
        run.feed(inputs)
        run.until(lambda: run.fired or waiter.is_resting(), idle_s=HOLD_S + baseline.gap_s)
        if run.fired:
            _join(waiter, during=(), after=())
            return
    run.unexercised = _NOTHING_HELD
    run.release(discard=False)
    waiter.finish()


def _groups(run: Run) -> set[str]:
    return {event.group for event in run.events if isinstance(event, Member)}


def _join(waiter: Waiter, during: Sequence[int], after: Sequence[int]) -> None:
    """Start the second instance, feed inputs during and after its rebalance, and drive the run to its end."""
    run, groups, outputs = waiter.run, _groups(waiter.run), waiter.run.baseline.outputs
    first, known = {event.member for event in run.events if isinstance(event, Member)}, len(run.events)
    names = {event.transactional_id for event in run.events if isinstance(event, End)}
    run.start(2)
    second = run.instances[2]

    def has_second(condition: Callable[[], object]) -> object:
        for event in run.events[known:]:
            is_init = isinstance(event, End) and event.api == "INIT_PRODUCER_ID" and event.transactional_id in names
            if is_init or event.error == "FENCED_INSTANCE_ID":
                raise NotChecked(f"the instances share a transactional.id or group.instance.id; derive it {_OWN}")
        if second.exit_code is not None:
            raise NotChecked(f"the second instance exited{hints.own_port(run.service)}")
        return condition()

    def has_partition() -> bool:
        return bool(run.broker.assigned_members(_groups(run) if run.baseline.has_random_groups else groups) - first)

    run.until(lambda: has_second(lambda: any(isinstance(event, Member) for event in run.events[known:])))
    run.feed(during)
    due_s = time.monotonic() + HOLD_IN_REBALANCE_S
    run.until(lambda: has_second(lambda: waiter.is_overtaken(outputs) or has_partition() or time.monotonic() > due_s))
    if run.until(lambda: run.fired and waiter.is_overtaken(outputs), idle_s=0):  # a commit may come with the rebalance
        run.kill(2)
        run.kill(text=KILLED)
        waiter.finish()
        return
    run.release(discard=False)
    if run.until(lambda: has_second(has_partition)):
        run.note("the second instance has a partition, and no output is held")
        run.feed(after)
        run.until(waiter.is_resting)
    else:
        run.obstacle = f"the second instance received no partition{hints.own_port(run.service)}"
    run.stop(2)
    waiter.finish()
