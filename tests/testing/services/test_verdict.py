"""The end of a test waits for `kafka_quiet`, and then raises the failures that nothing has raised."""

from contextlib import nullcontext
from itertools import product

import pytest

from blumfeld.testing import ServiceFailed
from blumfeld.testing.helpers.owners import Kind, owners
from blumfeld.testing.services import sharing, verdict
from tests.testing.services.fakes import SERVERS, Broker, failure_of, fake_world


def act(world, service, body, error):
    if body == "late crash":
        world.after(0.5, lambda: world.process.exit(3))
    elif body != "nothing":
        world.process.exit(3)
    if body == "raised":
        assert failure_of(sharing.check_programs, SERVERS)
    elif body in ("wait", "kill", "start"):
        getattr(service, body)()
    if error:
        raise error


@pytest.mark.quick_sample(one_in=7)
@pytest.mark.parametrize("body", ["nothing", "crash", "late crash", "raised", "wait", "kill", "start"])
def test_a_crash_is_expected_or_raised_or_noted(body):
    for case in product([None, 0, 0.25, 1], [None, ValueError, KeyboardInterrupt], [False, True]):
        quiet_s, error, in_block = case
        wait_s = 0 if error is KeyboardInterrupt else quiet_s or 0
        is_unraised = body in ("crash", "kill", "start") or (body == "late crash" and wait_s >= 0.5)
        expected = error or (ServiceFailed if is_unraised and wait_s else None)
        with fake_world() as world:
            with pytest.raises(expected) if expected else nullcontext(), world.test(quiet_s):
                service = world.run("orders")
                with service if in_block else nullcontext():
                    act(world, service, body, error)
            assert world.now_s == owners.last_wait_ms / 1000 == wait_s * (1 + in_block), case
            is_noted = is_unraised and expected is not ServiceFailed
            assert ["noticed that `shop` exited with code 3" in each for each in world.notes] == [True] * is_noted, case
            assert (sharing.programs, world.process.is_reaped) == ([], True), case


def test_a_missed_crash_of_a_shared_program_does_not_reach_the_next_test():
    with fake_world() as world:
        service = world.run()
        with world.test():
            act(world, service, "start", None)
        assert len(world.notes) == 1
        with world.test(1):
            pass


def test_a_test_waits_once_and_its_teardown_does_not_wait():
    with fake_world() as world, world.owner(Kind.TEST, 1) as test:
        with world.owner(quiet_s=1), world.run():
            shared = world.run().__enter__()
        shared.__exit__()
        with world.run():
            verdict.finish_test(test, None)
            verdict.finish_test(test, None)
        assert world.now_s == 1


def test_a_block_ignores_the_programs_of_another_cluster():
    with fake_world() as world, world.test(1):
        world.run(broker=Broker("other:9092"))
        world.process.exit(1)


def test_a_test_that_stops_its_cluster_still_fails_for_a_crash():
    with fake_world() as world, world.owner(Kind.TEST, 1) as test:
        world.run()
        world.process.exit(3)
        sharing.stop_programs(world.broker)
        assert "code 3" in failure_of(verdict.finish_test, test, None)


@pytest.mark.parametrize("place", ["run", "start", "wait", "check", "block", "test"])
def test_a_traceback_hides_the_frames_of_the_test_kit(place):
    def body(world):
        service = world.run("orders")
        world.on_launch = lambda process: process.exit(3)
        if place != "wait":
            world.process.exit(3)
        calls = {"start": service.start, "wait": service.wait, "run": lambda: world.run("orders")}
        calls["check"] = lambda: sharing.check_programs(SERVERS)
        with service if place == "block" else nullcontext():
            calls.get(place, lambda: None)()

    with fake_world() as world, pytest.raises((ServiceFailed, TimeoutError)) as raised, world.test(1):
        body(world)
    frames = [each for each in raised.traceback if each.frame.f_globals["__name__"].startswith("blumfeld.")]
    assert {each.locals.get("__tracebackhide__") for each in frames} == {True}


def test_a_block_inherits_the_time_unless_it_has_its_own():
    for kind, outer_s, own_s in product(Kind, [None, 2], [None, 0, 1]):
        with fake_world() as world, world.owner(kind, outer_s) as outer:
            with world.test(own_s):
                pass
            assert world.now_s == ((outer_s or 0) if own_s is None else own_s)
            assert outer.settings.quiet_s == (outer_s or (0 if kind is Kind.TEST and own_s is not None else None))


def test_only_a_passed_test_with_a_program_gets_notes():
    for case in product([None, 0, 1], [False, True], [0, 1], ["ready", "Exception in thread A"]):
        quiet_s, has_passed, count, line = case
        with fake_world() as world, world.owner(Kind.TEST, quiet_s) as test:
            program = world.run()._program
            world.process.print(line)
            verdict.note_doubts(test, [program] * count, has_passed=has_passed)
            expected = [line] * (line != "ready") + ["Set kafka_quiet"] * (quiet_s is None)
            assert all(a in b for a, b in zip(expected * has_passed * count, world.notes, strict=True)), case
            assert not count or not program.output.take_background_error()
