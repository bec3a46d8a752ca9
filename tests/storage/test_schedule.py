"""Schedule: which changes of the clocks make a periodic task due."""

import pytest

from blumfeld.env.clock import AdjustableClock, ManualClock
from blumfeld.storage.schedule import Schedule

INTERVAL_MS = 300_000
WEEK_MS = 7 * 86_400_000


def poller(clock):
    """Return a function that polls a new schedule, and returns whether its task has run."""
    runs = []
    schedule = Schedule(clock, [(INTERVAL_MS, runs.append)])

    def poll():
        runs.clear()
        schedule.run(clock.time_ms())
        return runs == [clock.time_ms()]

    return poll


@pytest.mark.parametrize("step_ms", [WEEK_MS, -WEEK_MS])
@pytest.mark.parametrize("has_test_clock", [False, True])
def test_step_of_the_machines_clock_does_not_move_the_next_run(step_ms, has_test_clock):
    machine = ManualClock()
    poll = poller(AdjustableClock(machine) if has_test_clock else machine)
    machine.set_wall(machine.time_ms() + step_ms)
    assert not poll()
    machine.advance(ms=INTERVAL_MS - 1)
    assert not poll()
    machine.advance(ms=1)
    assert poll()


@pytest.mark.parametrize("is_frozen", [False, True])
@pytest.mark.parametrize(
    "change",
    [
        pytest.param(lambda clock: clock.advance(ms=INTERVAL_MS), id="advance"),
        pytest.param(lambda clock: clock.freeze(clock.time_ms() + WEEK_MS), id="freeze in the future"),
        pytest.param(lambda clock: clock.freeze(clock.time_ms() - WEEK_MS), id="freeze in the past"),
    ],
)
def test_change_of_the_test_clock_and_its_reset_each_start_one_run(change, is_frozen):
    clock = AdjustableClock(ManualClock())
    poll = poller(clock)
    if is_frozen:
        clock.freeze()
    assert not poll()
    change(clock)
    assert poll()
    assert not poll()
    clock.unfreeze()
    assert poll()
    assert not poll()
