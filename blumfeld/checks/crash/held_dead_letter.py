"""Check that a dead letter which excuses a loss is acknowledged before its input is committed.

The run that wrote the dead letter is repeated while the broker holds that topic. It ends at the first dead letter, as
`hold-output` does: the service is killed when it commits the input, or when it has waited long enough.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Final

from blumfeld.checks.crash import NotChecked
from blumfeld.checks.crash.dependencies.traffic import Trap
from blumfeld.checks.crash.run import Run
from blumfeld.checks.crash.waiting import Waiter

_FAULT_ID: Final = "dead-letter"
_FOREVER_S: Final = 3600.0
"""A delay outlasts the run, whereas a dropped request would be written when its fault is removed."""


class _Held(Exception):
    """The service has sent a dead letter, which ends the scenario's own steps."""


def repeat_with_held_topic(drive: Callable[[Run], None], topic: str, places: Collection[str], run: Run) -> None:
    """Drive a run again, and hold its dead letter topic. Raises `NotChecked` if the service does not write to it.

    Args:
        places: The places in which the dead letters have excused missing effects.
    """
    control = run.broker.control

    def interrupt_if_held() -> None:
        if any(fault["id"] == _FAULT_ID and fault["done"] for fault in control.call("faults")):
            raise _Held

    control.call("faults/add", id=_FAULT_ID, api="produce", topic=topic, delay=_FOREVER_S)
    run.on_wait = interrupt_if_held
    try:
        drive(run)
        interrupt_if_held()
    except _Held:
        run.on_wait, run.held_dead_letters = None, topic
    else:
        raise NotChecked("the service wrote no dead letter when the fault was repeated")
    run.note(f"the broker holds the service's dead letter to {topic}: it is neither written nor acknowledged")
    run.fault_note = run.notes[-1]
    run.faults.add("error")
    if run.service.dependencies is not None:
        run.service.dependencies.proxy.arm(Trap("fail"))  # without numbers, it only ends the earlier fault
    for fed in run.records[-1:]:  # a later success may commit past the dead letter
        run.feed(run.baseline.inputs_of(fed.partition[0]))
    waiter = Waiter(run)
    waiter.wait_while_output_is_held(places)
    run.kill(2)
    run.kill(text="is killed, and its held dead letter is discarded")
    control.call("faults/remove", id=_FAULT_ID)
    waiter.finish()
