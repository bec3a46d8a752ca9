"""The scenarios of a crash test. Each function drives one run through its fault, or raises `NotChecked`."""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from blumfeld.checks.crash import NotChecked, hints
from blumfeld.checks.crash.baseline import Baseline, Target
from blumfeld.checks.crash.inputs import ODDITIES
from blumfeld.checks.crash.odd_input import odd_input
from blumfeld.checks.crash.run import HELD_COMMIT, INSTANCE_VARIABLE, Run
from blumfeld.checks.crash.waiting import BRIEF_STOP_S, HOLD_S, Waiter, is_drained, settle
from blumfeld.control.evidence.events import End, Member

if TYPE_CHECKING:
    from blumfeld.checks.crash.dependencies.traffic import Action
    from blumfeld.checks.crash.verdict.record import Partition

HOLD_AFTER_SIGTERM_S: Final = 1.5
OUTAGE_S: Final = 2.0
RETRY_GAP_S: Final = 2.5
"""The time after which a service that has not repeated a rejected write is taken to have stopped trying."""
HOLD_IN_REBALANCE_S: Final = 4.0
"""The time for which output is held after a second instance joins. The first notices it within a heartbeat of 3 s."""
_KILLED: Final = "is killed, and its held output is discarded"
_OWN: Final = f"from ${INSTANCE_VARIABLE}, which is 1 or 2"
_COMMITS: Final = "offset_commit,txn_offset_commit"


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


def _meet_fault(run: Run, target: Target, description: str, **fault: Any) -> None:
    """Run the service until a fault fires."""
    baseline = run.baseline
    begin(run, target.burst, lambda: run.add_fault(description, **fault))
    if not run.until(lambda: run.is_fetching, restarts=False):
        raise NotChecked(f"the service {'did not fetch' if run.instances else 'exited before it fetched'} its input")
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
        raise NotChecked(f"the fault did not fire, because the service {what}")


def _holding(topics: Sequence[str]) -> dict[str, Any]:
    """Return the arguments of a fault that holds the output to topics. Other writes pass."""
    description = f"the broker holds the service's output to {', '.join(topics)}: nothing is written or acknowledged"
    return {"description": description, "api": "produce", "action": "hold-request", "topics": topics}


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
    _meet_fault(run, target._replace(burst=_up_to_overtaker(run.baseline, target) or target.burst), **_holding(topics))
    run.feed(target.burst)
    waiter.wait_while_output_is_held(topics)
    run.kill(text=_KILLED)
    waiter.finish()


def _kill_at(waiter: Waiter, topic: str | None, *, is_applied: bool, is_transaction: bool) -> None:
    run = waiter.run
    if is_transaction:
        target = run.baseline.target(output=topic)
        request, fault = "the commit of a transaction", {"api": "end_txn", **_at_output(target, topic)}
    else:
        target, request, fault = _at_commit(run, topic)
    if is_applied:
        _meet_fault(
            run, target, f"the broker applies {request}, and holds the response", action="hold-response", **fault
        )
    else:
        _meet_fault(run, target, f"the broker holds {request}, and never applies it", action="hold-request", **fault)
    run.kill()
    waiter.finish()


def _sigterm(waiter: Waiter, topic: str | None) -> None:
    run, target = waiter.run, waiter.run.baseline.target(output=topic)
    if topic is not None:
        _meet_fault(run, target, **_holding([topic]))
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


def _fail_output(waiter: Waiter, topic: str | None, *, is_retriable: bool) -> None:
    run, baseline = waiter.run, waiter.run.baseline
    fault = _at_output(target := baseline.target(output=topic), topic)
    run.faults.add("error")
    what = f"each batch with {fault['text']}" if "text" in fault else "each batch"
    error = "NOT_ENOUGH_REPLICAS, which is" if is_retriable else "INVALID_RECORD, which is not"
    description = f"the broker rejects {what} for {topic} with {error} retriable"
    _meet_fault(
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
    _meet_fault(run, target, f"the broker holds {request}", action="hold-request", **fault)
    run.outage(OUTAGE_S)
    waiter.finish()


def _second_instance(waiter: Waiter, _: str | None) -> None:
    run, burst, outputs = waiter.run, waiter.run.baseline.target().burst, waiter.run.baseline.outputs
    begin(run, burst[: max(len(burst) // 3, 1)])
    if not run.until(waiter.is_resting, restarts=False):
        raise NotChecked("the first instance did not handle its input")
    groups = {event.group for event in run.events if isinstance(event, Member)}
    if not groups:
        raise NotChecked("the service assigns its partitions without a group", applies=False)
    if all(count == 1 for count in run.broker.partition_counts.values()):
        raise NotChecked("the seed gives the input only one partition")
    meeting = burst[: len(burst) * 2 // 3]
    if outputs:  # the partitions are then revoked while output is in flight
        run.add_fault(**_holding(outputs))
        run.feed(meeting)
        run.until(lambda: run.fired or waiter.is_resting(), idle_s=HOLD_S)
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
        joined = {event.group for event in run.events if isinstance(event, Member)}
        return bool(run.broker.assigned_members(joined if run.baseline.has_random_groups else groups) - first)

    run.until(lambda: has_second(lambda: any(isinstance(event, Member) for event in run.events[known:])))
    run.feed(meeting)
    due_s = time.monotonic() + HOLD_IN_REBALANCE_S
    run.until(lambda: has_second(lambda: waiter.is_overtaken(outputs) or has_partition() or time.monotonic() > due_s))
    if run.until(lambda: run.fired and waiter.is_overtaken(outputs), idle_s=0):  # a commit may come with the rebalance
        run.kill(2)
        run.kill(text=_KILLED)
        waiter.finish()
        return
    run.release(discard=False)
    if run.until(lambda: has_second(has_partition)):
        run.note("the second instance has a partition, and no output is held")
        run.feed(burst)
        run.until(waiter.is_resting)
    else:
        run.obstacle = f"the second instance received no partition{hints.own_port(run.service)}"
    run.stop(2)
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
    "sigterm": Scenario(_sigterm, _each_output_if_any),
    "retry-output": Scenario(partial(_fail_output, is_retriable=True), _each_output),
    "reject-output": Scenario(partial(_fail_output, is_retriable=False), _each_output),
    "outage": Scenario(_outage, _each_output_if_any),
    "second-instance": Scenario(_second_instance),
    "hold-dependency": Scenario(partial(_sweep, action="hold"), _each_with_requests),
    "fail-dependency": Scenario(partial(_sweep, action="fail"), _each_with_requests),
    "lose-reply": Scenario(partial(_sweep, action="lose-reply"), _each_with_requests),
    **{name: Scenario(partial(odd_input, names=[name]), partial(_once_if_suitable, name=name)) for name in ODDITIES},
}
