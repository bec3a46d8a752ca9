"""The scenarios of a crash test. Each function drives one run through its fault, or raises `NotChecked`."""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from blumfeld.checks.crash import NotChecked
from blumfeld.checks.crash.baseline import Baseline, Target
from blumfeld.checks.crash.inputs import ODDITIES
from blumfeld.checks.crash.odd_input import odd_input
from blumfeld.checks.crash.run import HELD_COMMIT, Run
from blumfeld.checks.crash.second_instance import second_instance
from blumfeld.checks.crash.sigterm import sigterm
from blumfeld.checks.crash.steps import KILLED, holding, meet_fault
from blumfeld.checks.crash.waiting import BRIEF_STOP_S, HOLD_S, Waiter

if TYPE_CHECKING:
    from blumfeld.checks.crash.dependencies.traffic import Action
    from blumfeld.checks.crash.verdict.record import Partition

OUTAGE_S: Final = 2.0
RETRY_GAP_S: Final = 2.5
"""The time after which a service that has not repeated a rejected write is taken to have stopped trying."""
_COMMITS: Final = "offset_commit,txn_offset_commit"


def _at_output(target: Target, topic: str | None) -> dict[str, Any]:
    """Return the arguments of a fault that selects the target's output record, or else its whole topic."""
    effect = target.effect
    if topic is None:
        return {}
    if effect is None or effect.owner is None or effect.owner.id.encode() not in effect.content.data.lower():
        return {"topics": [topic]}
    return {"topics": [topic], "text": effect.owner.id}


def _at_commit(run: Run, topic: str | None) -> tuple[Target, str, dict[str, Any]]:
    """Return a target, the description of a commit in a topic, and the arguments of a fault that selects it."""
    baseline = run.baseline
    if topic is not None and topic not in baseline.topics:  # the service writes these records itself
        fault = {"api": _COMMITS, "topics": [topic], "partition": -1, "offset": 0}
        return baseline.target(output=topic), f"the commit of {HELD_COMMIT}", fault
    target = baseline.target(topic=topic)
    topic, number = partition = baseline.inputs[target.input].partition
    earlier = sum(baseline.inputs[index].partition == partition for index in target.burst if index < target.input)
    offset = run.broker.seeded_end(partition) + earlier
    fault = {"api": _COMMITS, "topics": [topic], "partition": number, "offset": offset}
    return target, f"the commit of {HELD_COMMIT}", fault


def _up_to_overtaker(baseline: Baseline, target: Target) -> list[int]:
    """Return the inputs of a partition up to one that can finish while the output of an earlier one is held.

    A service that commits its highest finished offset then commits the earlier one too. Of several such partitions,
    the one that blocks the fewest workers is chosen. The list is empty if every input writes to the target's topic.
    """
    if target.effect is None:
        return []
    owners = (owner for content, owner in baseline.expectation.caused if content.place == target.effect.content.place)
    held = {index for owner in owners if owner for index in owner.inputs}
    earlier: dict[Partition, list[int]] = defaultdict(list)
    candidates = []
    for index in baseline.inputs_of(baseline.inputs[target.input].topic):
        indexes = earlier[baseline.inputs[index].partition]
        indexes.append(index)
        if index not in held and not held.isdisjoint(indexes):
            candidates.append(list(indexes))
    return min(candidates, key=lambda indexes: len(held.intersection(indexes)), default=[])


def _hold_output(waiter: Waiter, topic: str | None) -> None:
    run, topics = waiter.run, [topic or ""]
    target = run.baseline.target(output=topic)
    # Workers that another partition has blocked could not take the input that overtakes, so that partition comes later.
    meet_fault(run, target._replace(burst=_up_to_overtaker(run.baseline, target) or target.burst), **holding(topics))
    run.feed(target.burst)
    waiter.wait_while_output_is_held(topics)
    run.kill(text=KILLED)
    waiter.finish()


def _kill_at(waiter: Waiter, topic: str | None, *, is_applied: bool, is_transaction: bool) -> None:
    run = waiter.run
    if is_transaction:
        target = run.baseline.target(output=topic)
        request, fault = "the commit of a transaction", {"api": "end_txn", **_at_output(target, topic)}
    else:
        target, request, fault = _at_commit(run, topic)
    if is_applied:
        meet_fault(
            run, target, f"the broker applies {request}, and holds the response", action="hold-response", **fault
        )
    else:
        meet_fault(run, target, f"the broker holds {request}, and never applies it", action="hold-request", **fault)
    run.kill()
    waiter.finish()


def _fail_output(waiter: Waiter, topic: str | None, *, is_retriable: bool) -> None:
    run, baseline = waiter.run, waiter.run.baseline
    fault = _at_output(target := baseline.target(output=topic), topic)
    run.faults.add("error")
    what = f"each batch with {fault['text']}" if "text" in fault else "each batch"
    error = "NOT_ENOUGH_REPLICAS, which is" if is_retriable else "INVALID_RECORD, which is not"
    description = f"the broker rejects {what} for {topic} with {error} retriable"
    meet_fault(
        run, target, description, api="produce", action="reject-retriably" if is_retriable else "reject", **fault
    )
    run.feed(baseline.inputs_of(baseline.inputs[target.input].topic))  # a later success may commit past the failure
    idle_s = max(RETRY_GAP_S, 1.2 * baseline.commit_s)
    fired, deadline_s = run.fired, time.monotonic() + (idle_s if is_retriable else 2 * max(HOLD_S, idle_s))

    def has_decided() -> bool:
        nonlocal fired
        if run.fired > fired:
            fired = run.fired
            run.note_progress()
        return waiter.is_overtaken(fault["topics"]) or not waiter.outstanding() or time.monotonic() > deadline_s

    run.until(has_decided, idle_s=idle_s, restarts=False)
    # Stopping at the record is correct. An operator would then remove the cause and restart the service.
    if is_retriable:
        run.kill()
    else:
        run.stop(wait_s=BRIEF_STOP_S)
    run.note("the broker accepts the record from now on")
    waiter.finish()


def _outage(waiter: Waiter, topic: str | None) -> None:
    run, target = waiter.run, waiter.run.baseline.target(output=topic)
    run.faults.add("error")
    fault: dict[str, Any]
    if run.baseline.has_transactions:
        # Once a transaction has had offsets, librdkafka itself can hang after an outage (client-defects.md).
        target = run.baseline.target(topic=run.baseline.inputs[run.baseline.effectful[0]].topic)
        request, fault = "a request of the first transaction", {"api": "produce,add_offsets_to_txn,txn_offset_commit"}
    elif topic is not None:
        request, fault = f"a write to {topic}", {"api": "produce", **_at_output(target, topic)}
    else:
        target, request, fault = _at_commit(run, None)
    meet_fault(run, target, f"the broker holds {request}", action="hold-request", **fault)
    run.outage(OUTAGE_S)
    waiter.finish()


def _sweep(waiter: Waiter, topic: str | None, action: Action) -> None:
    from blumfeld.checks.crash.dependencies.sweep import sweep

    assert topic is not None
    sweep(waiter.run, action, topic)


# --- The topics for which a scenario runs ---


def _once(_: Baseline) -> Sequence[str | None]:
    return [None]


def _each_output(baseline: Baseline) -> Sequence[str | None]:
    if not baseline.outputs:
        raise NotChecked("the service writes to no topic in a run without faults", applies=False)
    return baseline.outputs


def _each_output_if_any(baseline: Baseline) -> Sequence[str | None]:
    return [*baseline.outputs] or [None]


def _each_transactional_output(baseline: Baseline) -> Sequence[str | None]:
    if not baseline.has_transactions:
        raise NotChecked("the service uses no Kafka transactions", applies=False)
    return [topic for topic in baseline.outputs if topic in baseline.transactional_topics] or [None]


def _each_committed(baseline: Baseline) -> Sequence[str | None]:
    return [topic for topic in (*baseline.topics, *baseline.outputs) if topic in baseline.groups]


def _each_with_requests(baseline: Baseline) -> Sequence[str | None]:
    if baseline.dependencies is None:
        raise NotChecked("no database or API is named with --dependency, --postgres or --http", applies=False)
    if not (topics := [topic for topic, names in baseline.dependencies.items() if names]):
        raise NotChecked("no request for an input passed through the proxy")
    return topics


def _once_if_suitable(baseline: Baseline, name: str) -> Sequence[str | None]:
    if not any(ODDITIES[name].suits(item.message) for item in baseline.inputs):
        raise NotChecked("the inputs are not plain JSON objects", applies=False)
    return [None]


@dataclass(frozen=True, slots=True)
class Scenario:
    """A fault, and the topics that meet it in one run each. `topics` raises `NotChecked` if it does not apply."""

    drive: Callable[[Waiter, str | None], None]
    topics: Callable[[Baseline], Sequence[str | None]] = _once

    def perform(self, run: Run, topic: str | None = None) -> None:
        """Drive a run to its end. Raises `NotChecked`."""
        waiter = Waiter(run)
        try:
            self.drive(waiter, topic)
        except NotChecked as reason:
            if not run.has_skipped() or len(run.instances) != 1:
                raise
            run.obstacle = str(reason)  # the skipped inputs never met the fault, but they may be lost
            run.release(discard=False)
            waiter.finish()


SCENARIOS: Final = {
    "hold-output": Scenario(_hold_output, _each_output),
    "kill-before-commit": Scenario(partial(_kill_at, is_applied=False, is_transaction=False), _each_committed),
    "kill-after-commit": Scenario(partial(_kill_at, is_applied=True, is_transaction=False), _each_committed),
    "kill-before-txn-end": Scenario(
        partial(_kill_at, is_applied=False, is_transaction=True), _each_transactional_output
    ),
    "kill-after-txn-end": Scenario(partial(_kill_at, is_applied=True, is_transaction=True), _each_transactional_output),
    "sigterm": Scenario(sigterm, _each_output_if_any),
    "retry-output": Scenario(partial(_fail_output, is_retriable=True), _each_output),
    "reject-output": Scenario(partial(_fail_output, is_retriable=False), _each_output),
    "outage": Scenario(_outage, _each_output_if_any),
    "second-instance": Scenario(second_instance),
    "hold-dependency": Scenario(partial(_sweep, action="hold"), _each_with_requests),
    "fail-dependency": Scenario(partial(_sweep, action="fail"), _each_with_requests),
    "lose-reply": Scenario(partial(_sweep, action="lose-reply"), _each_with_requests),
    **{name: Scenario(partial(odd_input, names=[name]), partial(_once_if_suitable, name=name)) for name in ODDITIES},
}
