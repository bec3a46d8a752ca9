"""A program behaves like a model of plain flags, in seeded histories that take every transition."""

import random

import pytest

from blumfeld.testing.helpers.owners import Kind
from blumfeld.testing.services.lifecycle import TRANSITIONS
from blumfeld.testing.services.program import Program
from tests.testing.services.fakes import Process, failure_of, fake_world


class Model:
    """Each step acts on the program, and notes what the program must report from then on."""

    STEPS = ("start", "bad_start", "crash", "quit", "stop", "kill", "wait", "await_exit", "close", "check", "judge")

    def __init__(self, world):
        self.world, self.program = world, world.run("orders")._program
        self.code, self.has_failed, self.is_closed = None, False, False
        self.unraised = self.missed = None

    def _restart(self):
        self.missed = self.missed or self.unraised
        self.code, self.has_failed, self.is_closed, self.unraised = None, False, False, None

    def _end(self, code):
        self.code = code if self.code is None else self.code
        return self.code

    def _raise(self):
        self.unraised, self.has_failed = None, self.has_failed and not self.is_closed

    def start(self, rng):
        if self.code is None:
            with pytest.raises(RuntimeError, match="still running"):
                self.program.start()
        else:
            self.world.on_launch = Process.consume
            self.program.start()
            self._restart()

    def bad_start(self, rng):
        if self.code is not None:
            self._restart()
            self.code, self.has_failed = rng.choice([0, 1, -9]), True
            hangs = self.code == -9
            self.world.on_launch = lambda process: hangs or process.exit(self.code)
            with pytest.raises(TimeoutError if hangs else AssertionError, match=r"(reads|was reading) orders"):
                self.program.start()

    def crash(self, rng):
        if self.code is None:
            self.unraised, self.has_failed = self._end(rng.randrange(10, 99)), True
            self.world.process.exit(self.code)

    def quit(self, rng):
        self.world.process.exit(self._end(0))

    def stop(self, rng):
        assert self.program.stop() == self._end(7)

    def kill(self, rng):
        assert self.program.stop(None) == self._end(-9)

    def wait(self, rng):
        if self.code is None:
            with pytest.raises(TimeoutError, match=r"after 1 s waiting until `shop` exits\. It printed nothing"):
                self.program.wait(1)
        else:
            assert self.program.wait(1) == self.code
            self.unraised, self.has_failed = None, False

    def await_exit(self, rng):
        if self.code is None:
            self._end(rng.choice([0, 3]))
            self.world.after(0.5, lambda: self.world.process.exit(self.code))
            self.wait(rng)

    def close(self, rng):
        self.program.close()
        self._end(7)
        self.is_closed, self.has_failed = True, bool(self.unraised)

    def check(self, rng):
        assert bool(failure_of(self.program.check)) == self.has_failed
        self._raise()

    def judge(self, rng):
        code, self.missed = self.missed or self.unraised, None
        expected = f"`shop` exited with code {code}. It printed nothing" if code else ""
        assert self.program.take_unraised_failure() == expected
        self._raise()

    def compare(self):
        assert (self.program.has_failed(), self.program.is_running()) == (self.has_failed, self.code is None)
        assert sum(not each.is_reaped for each in self.world.processes) == (self.code is None)
        assert len(self.world.at_exit) == (self.code is None)
        assert self.program.state.name.startswith("CLOSED") == self.is_closed


@pytest.mark.slow
def test_every_transition_agrees_with_the_model(monkeypatch):
    taken, apply = set(), Program._apply
    monkeypatch.setattr(Program, "_apply", lambda self, event: taken.add((self.state, event)) or apply(self, event))
    for seed in range(250):
        rng = random.Random(seed)
        with fake_world() as world, world.owner(Kind.TEST):
            model = Model(world)
            steps = rng.choices([*Model.STEPS, "start", "crash", "crash", "close"], k=12)
            print(seed, steps)
            for step in [*steps, "judge"]:
                getattr(model, step)(rng)
                if rng.random() < 0.7:  # otherwise the next step must notice an exit
                    model.compare()
    assert not {(state, event) for state, row in TRANSITIONS.items() for event in row} - taken
