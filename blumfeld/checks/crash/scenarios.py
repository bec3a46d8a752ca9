"""The scenarios of a crash test. Each function drives one run up to its verdict, or raises `NotChecked`."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, Final

from blumfeld.checks.crash import NotChecked
from blumfeld.checks.crash.baseline import Baseline
from blumfeld.checks.crash.inputs import ODDITIES, Input
from blumfeld.checks.crash.run import INSTANCE_VARIABLE
from blumfeld.checks.crash.verdict.content import PROBE
from blumfeld.checks.crash.verdict.expectation import Effect
from blumfeld.checks.crash.waiting import BRIEF_STOP_S, Judge
from blumfeld.control.evidence.events import End, Member, Read

HOLD_S: Final = 6.0
"""The shortest time for which output is held. It exceeds the default interval of automatic commits."""
HOLD_AFTER_SIGTERM_S: Final = 1.5
OUTAGE_S: Final = 2.0
RETRY_GAP_S: Final = 2.5
"""The time after which a service that has not repeated a rejected write is taken to have stopped trying."""
HOLD_IN_REBALANCE_S: Final = 4.0
"""The time for which output is held after a second instance joins. The first notices it within a heartbeat of 3 s."""
_KILLED: Final = "is killed, and its held output is discarded"
_OWN: Final = f"from ${INSTANCE_VARIABLE}, which is 1 or 2"
_HELD_OUTPUT: Final = "the broker holds the service's output: nothing is written or acknowledged"


def begin(judge: Judge, inputs: Sequence[int], prepare: Callable[[], None] = lambda: None) -> None:
    """Start the service with some of its input. `prepare` runs when that input exists but cannot have been read."""
    run = judge.run
    if run.baseline.tables:
        run.feed(run.baseline.tables)
        run.start()
        run.until(lambda: run.fetched)
        run.until(run.has_committed_all, idle_s=HOLD_S)
    prepare()
    run.feed(inputs)
    if not run.instances:
        run.start()


def _outputs(baseline: Baseline) -> list[Effect]:
    return [effect for effect in baseline.expectation.caused if effect.content.place != PROBE]


def _meet_fault(judge: Judge, description: str, **fault: Any) -> None:
    """Run the service until a fault fires."""
    run, baseline = judge.run, judge.run.baseline
    begin(judge, run.baseline.main, lambda: run.add_fault(description, **fault))
    if not run.until(lambda: run.fetched, restarts=False):
        raise NotChecked(f"the service {'did not fetch' if run.instances else 'exited before it fetched'} its input")
    if not run.until(lambda: run.fired, idle_s=HOLD_S + 1.2 * max(baseline.commit_s, baseline.gap_s), restarts=False):
        run.feed(range(len(baseline.inputs)))  # some services commit only when the next record arrives
    if not run.until(lambda: run.fired, restarts=False):
        what = f"sent no matching {fault['api'].partition(',')[0]} request" if run.instances else "exited first"
        raise NotChecked(f"the fault did not fire, because the service {what}")


def _all_output(baseline: Baseline) -> dict[str, Any]:
    """Return the arguments of a fault that holds the output. Other writes, such as a notice of the start, pass."""
    topics = sorted({effect.content.place for effect in _outputs(baseline)})
    return {"api": "produce", "action": "hold-request", "topics": topics}


def _at_output(baseline: Baseline) -> dict[str, Any]:
    """Return the arguments of a fault that selects one output record, or else its whole topic."""
    if not (outputs := _outputs(baseline)):
        return {}
    _, effect = baseline.target(outputs)
    if effect is None or effect.owner is None or effect.owner.id.encode() not in effect.content.data.lower():
        return {"topics": [(effect or outputs[0]).content.place]}
    return {"topics": [effect.content.place], "text": effect.owner.id}


def _at_commit(judge: Judge) -> tuple[str, dict[str, Any]]:
    """Return the description of a record with an effect, and the arguments of a fault that selects its commit."""
    baseline = judge.run.baseline
    target, _ = baseline.target(baseline.expectation.caused)
    topic, partition = place = baseline.inputs[target].partition
    earlier = sum(baseline.inputs[index].partition == place for index in baseline.main if index < target)
    offset = judge.run.broker.seeded_end(place) + earlier
    fault = {"api": "offset_commit,txn_offset_commit", "topics": [topic], "partition": partition, "offset": offset}
    return f"the commit for offset {offset} of {topic}-{partition}", fault


def _is_overtaken(judge: Judge) -> bool:
    return any(effect.content.place != PROBE and judge.is_committed(effect) for effect in judge.missing())


def _hold_output(judge: Judge) -> None:
    run, baseline = judge.run, judge.run.baseline
    _meet_fault(judge, _HELD_OUTPUT, **_all_output(run.baseline))
    deadline_s = time.monotonic() + max(HOLD_S, 1.2 * baseline.commit_s)
    run.until(lambda: _is_overtaken(judge) or time.monotonic() > deadline_s, restarts=False)
    run.kill(text=_KILLED)
    judge.finish()


def _kill_at(judge: Judge, *, is_applied: bool, is_transaction: bool) -> None:
    if is_transaction:
        request, fault = "the commit of a transaction", {"api": "end_txn", **_at_output(judge.run.baseline)}
    else:
        request, fault = _at_commit(judge)
    if is_applied:
        _meet_fault(judge, f"the broker applies {request}, and holds the response", action="hold-response", **fault)
    else:
        _meet_fault(judge, f"the broker holds {request}, and never applies it", action="hold-request", **fault)
    judge.run.kill()
    judge.finish()


def _sigterm(judge: Judge) -> None:
    run = judge.run
    if _outputs(run.baseline):
        _meet_fault(judge, _HELD_OUTPUT, **_all_output(run.baseline))
    else:
        begin(judge, run.baseline.main)
        idle = {effect.content.text for effect in run.baseline.expectation.effects}
        idle -= {effect.content.text for effect in run.baseline.expectation.caused}

        def has_begun() -> bool:
            return run.has_committed_all() or (bool(run.fetched) and any(c.text not in idle for c in run.effects()))

        if not run.until(has_begun, restarts=False):
            raise NotChecked("the service had no effect before SIGTERM was due")
    release_s: float | None = time.monotonic() + HOLD_AFTER_SIGTERM_S

    def is_kill_due() -> bool:
        nonlocal release_s
        if release_s is None or not run.fired:
            return False
        if time.monotonic() < release_s:
            return _is_overtaken(judge)
        release_s = None  # the service waits for its output, as it should
        run.note("the broker writes the held output")
        run.release(discard=False)
        return False

    if not run.stop(1, run.service.timeout_s, is_kill_due):
        judge.add_no_exit()
    judge.finish()


def _fail_output(judge: Judge, *, is_retriable: bool) -> None:
    run, fault = judge.run, _at_output(judge.run.baseline)
    judge.sees_errors = True
    what = f"each batch with {fault['text']}" if "text" in fault else "each batch"
    error = "NOT_ENOUGH_REPLICAS, which is" if is_retriable else "INVALID_RECORD, which is not"
    description = f"the broker rejects {what} for {fault['topics'][0]} with {error} retriable"
    _meet_fault(judge, description, api="produce", action="reject-retriably" if is_retriable else "reject", **fault)
    run.feed(range(len(run.baseline.inputs)))  # a later success may commit past the failure
    idle_s = max(RETRY_GAP_S, 1.2 * run.baseline.commit_s)
    fired, deadline_s = run.fired, time.monotonic() + (idle_s if is_retriable else 2 * max(HOLD_S, idle_s))

    def has_decided() -> bool:
        nonlocal fired
        if run.fired > fired:
            fired = run.fired
            run.note_progress()
        return _is_overtaken(judge) or not judge.missing() or time.monotonic() > deadline_s

    run.until(has_decided, idle_s=idle_s, restarts=False)
    # Stopping at the record is correct. An operator would then remove the cause and restart the service.
    if is_retriable:
        run.kill()
    else:
        run.stop(1, BRIEF_STOP_S)
    run.note("the broker accepts the record from now on")
    judge.finish()


def _outage(judge: Judge) -> None:
    judge.sees_errors = True
    if judge.run.baseline.has_transactions:
        # Once a transaction has had offsets, librdkafka itself can hang after an outage (client-defects.md).
        description = "the broker holds a request of the first transaction"
        _meet_fault(judge, description, api="produce,add_offsets_to_txn,txn_offset_commit", action="hold-request")
    elif fault := _at_output(judge.run.baseline):
        _meet_fault(
            judge, f"the broker holds a write to {fault['topics'][0]}", api="produce", action="hold-request", **fault
        )
    else:
        request, fault = _at_commit(judge)
        _meet_fault(judge, f"the broker holds {request}", action="hold-request", **fault)
    judge.run.outage(OUTAGE_S)
    judge.finish()


def _second_instance(judge: Judge) -> None:
    run, main = judge.run, judge.run.baseline.main
    begin(judge, main[: max(len(main) // 3, 1)])
    if not run.until(judge.is_finished, restarts=False):
        raise NotChecked("the first instance did not handle its input")
    groups = {event.group for event in run.events if isinstance(event, Member)}
    if not groups:
        raise NotChecked("the service assigns its partitions without a group")
    if all(run.broker.partition_counts[topic] == 1 for topic in run.topics):
        raise NotChecked("the seed gives the input only one partition")
    meeting = main[: len(main) * 2 // 3]
    if _outputs(run.baseline):  # the partitions are then revoked while output is in flight
        run.add_fault(_HELD_OUTPUT, **_all_output(run.baseline))
        run.feed(meeting)
        run.until(lambda: run.fired or judge.is_finished(), idle_s=HOLD_S)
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
            raise NotChecked(f"the second instance exited; if it needs its own port or directory, derive that {_OWN}")
        return condition()

    def has_partition() -> bool:
        return bool(run.broker.assigned_members(groups) - first)

    run.until(lambda: has_second(lambda: any(isinstance(event, Member) for event in run.events[known:])))
    run.feed(meeting)
    due_s = time.monotonic() + HOLD_IN_REBALANCE_S
    run.until(lambda: has_second(lambda: _is_overtaken(judge) or has_partition() or time.monotonic() > due_s))
    if run.until(lambda: run.fired and _is_overtaken(judge), idle_s=0):  # reads a commit that came with the rebalance
        run.kill(2)
        run.kill(text=_KILLED)
        judge.finish()
        return
    run.release(discard=False)
    if has_joined := run.until(lambda: has_second(has_partition)):
        run.note("the second instance has a partition, and no output is held")
        run.feed(main)
        run.until(judge.is_finished)
    judge.stop(2)
    judge.finish()
    if not has_joined and not judge.facts:
        raise NotChecked("the second instance received no partition")


def odd_input(judge: Judge, names: Sequence[str]) -> None:
    """Mix odd records, of the kinds in `names`, into each input topic."""
    run, inputs = judge.run, judge.run.baseline.inputs
    oddities = [ODDITIES[name] for name in names]
    records: list[tuple[Input, int | None]] = [(item, index) for index, item in enumerate(inputs)]
    excused: set[int] = set()
    for topic in run.topics:
        indexes = [i for i in (*run.baseline.effectful, *run.baseline.tables) if inputs[i].topic == topic]
        partition = Counter(inputs[index].partition for index in indexes).most_common(1)[0][0]
        indexes = [index for index in indexes if inputs[index].partition == partition]
        # Each replaced input needs a later one, and they share a key if possible, so that few inputs are excused.
        key = inputs[indexes[0]].message.key
        replaceable = sorted(indexes[:-1], key=lambda index: inputs[index].message.key != key)
        for number, oddity in enumerate(oddities):
            index = replaceable[0] if oddity.keeps_value and replaceable else indexes[0]
            base, message = inputs[index], oddity.apply(inputs[index].message)
            if oddity.keeps_value and message == base.message:
                continue  # the ordinary input is like that already
            source = f"{base.source} with {oddity.description}"
            odd = replace(base, source=source, message=message, content=run.broker.content_of(topic, message))
            positions = [index for _, index in records]
            if not oddity.keeps_value:  # an ordinary record follows each odd one, and shows that it was passed
                records.insert(positions.index(indexes[min(number, len(indexes) - 1)]), (odd, None))
            elif replaceable:
                records[positions.index(replaceable.pop(0))] = odd, index
            else:
                raise NotChecked(f"it needs more inputs with effects in one partition of {topic}")
            excused.update(i for i, item in enumerate(inputs) if i == index or item.refers_to(base))
    judge.excused, judge.sees_errors = excused, True
    table_topics = {inputs[index].topic for index in run.baseline.tables}
    run.feed_records([record for record in records if record[0].topic in table_topics])
    begin(judge, (), lambda: run.feed_records([record for record in records if record[0].topic not in table_topics]))
    judge.finish(restarts=len(names) == 1)  # an exit is enough to try the records one by one
    if not any(isinstance(event, Read) and event.topic in run.topics for event in run.events):
        raise NotChecked("the service did not fetch the odd record")


SCENARIOS: Final[dict[str, Callable[[Judge], None]]] = {
    "hold-output": _hold_output,
    "kill-before-commit": partial(_kill_at, is_applied=False, is_transaction=False),
    "kill-after-commit": partial(_kill_at, is_applied=True, is_transaction=False),
    "kill-before-txn-end": partial(_kill_at, is_applied=False, is_transaction=True),
    "kill-after-txn-end": partial(_kill_at, is_applied=True, is_transaction=True),
    "sigterm": _sigterm,
    "retry-output": partial(_fail_output, is_retriable=True),
    "reject-output": partial(_fail_output, is_retriable=False),
    "outage": _outage,
    "second-instance": _second_instance,
    **{name: partial(odd_input, names=[name]) for name in ODDITIES},
}


def obstacle(name: str, baseline: Baseline) -> str | None:
    """Return the reason why a scenario does not apply to a service, or None if it does."""
    if name.endswith("-output") and not _outputs(baseline):
        return "the service has no effects on topics"
    if name.endswith("txn-end") and not baseline.has_transactions:
        return "the service uses no transactions"
    return None
