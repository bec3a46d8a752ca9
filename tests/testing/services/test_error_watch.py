"""`strict` fails the test during which a program printed an error or exited, and no other test."""

import json
import re
from dataclasses import replace
from itertools import product

import pytest

from blumfeld.testing import ServiceFailed
from blumfeld.testing.helpers.owners import Kind, owners
from blumfeld.testing.services import error_watch, sharing, verdict
from tests.testing.services.fakes import ERROR, SERVERS, TRACE, Broker, Process, fake_world, outcome

LIBRDKAFKA = "%3|1700000000.000|FAIL|rdkafka#consumer-1| [thrd:main]: Connection refused"


@pytest.mark.parametrize("quiet_s", [None, 0, 1])
@pytest.mark.parametrize("text", [ERROR, TRACE, f"{ERROR}\n{TRACE}"])
def test_an_error_fails_only_its_test(text, quiet_s):
    with fake_world() as world:
        world.run("orders", strict=True)
        assert not outcome(world, "INFO status is ERROR", quiet_s=quiet_s)
        failure = outcome(world, text, quiet_s=quiet_s)
        assert all(line in failure for line in text.splitlines())
        assert not outcome(world, quiet_s=quiet_s)
        assert (len(world.processes), world.process.exit_code, world.notes) == (1, None, [])


def test_the_final_wait_counts():
    with fake_world() as world:
        world.run("orders", strict=True)
        assert ERROR in outcome(world, lambda: world.after(0.9, lambda: world.process.print(ERROR)), quiet_s=1)


@pytest.mark.parametrize("kind", [Kind.RUN, Kind.TEST])
def test_a_with_block_is_judged(kind):
    with fake_world() as world, world.owner(kind) as owner:
        with pytest.raises(ServiceFailed, match=ERROR), world.run("orders", strict=True):
            world.process.print(ERROR)
        with world.run("orders", strict=True) as service:
            service.expect_error("bill")
            world.after(2, lambda: world.process.print(ERROR))
        with pytest.raises(ServiceFailed, match="no error"), world.run("orders", strict=True) as service:
            service.expect_error("bill")
        verdict.finish_test(owner, None)


def test_a_with_block_around_tests_is_no_test():
    with fake_world() as world:
        with world.run("orders", strict=True):
            world.process.print(ERROR)
            assert not outcome(world)
            assert "room" in outcome(world, TRACE)
            world.process.print(ERROR)
        assert [ERROR in each for each in world.notes] == [True, True]


def test_a_start_and_a_stop_do_not_count():
    with fake_world() as world, world.test():
        world.on_launch = lambda process: (process.print(ERROR), process.consume())
        service = world.run("orders", strict=True)
        world.process.shutdown_s = 2
        world.after(world.now_s + 1, lambda: world.process.print(TRACE))
        service.stop()
        service.start()
        assert "room" in service.output
    assert [("2 doubtful entries" in each, "room" in each) for each in world.notes] == [(True, False)]


def test_a_stop_does_not_hide_an_earlier_error():
    with fake_world() as world:
        service = world.run("orders", strict=True)
        assert ERROR in outcome(world, ERROR, service.kill, service.start)


@pytest.mark.parametrize("place", ["between tests", "fixture", "teardown", "other test"])
def test_an_error_outside_its_tests_gives_a_note(place):
    def in_fixture():
        with world.owner(Kind.FIXTURE):
            world.process.print(ERROR)

    with fake_world() as world:
        with world.owner(is_used=lambda: place != "other test"):
            world.run("orders", strict=True)
        if place == "between tests":
            world.process.print(ERROR)
        teardown = [lambda: setattr(owners.current, "has_finished", True), ERROR]
        assert not outcome(
            world, *{"fixture": [in_fixture], "teardown": teardown, "other test": [ERROR]}.get(place, [])
        )
        assert not outcome(world)
        assert [ERROR in each for each in world.notes] == [True]


def test_librdkafka_gives_a_note():
    with fake_world() as world:
        world.run("orders", strict=True)
        assert not outcome(world, LIBRDKAFKA)
        assert [LIBRDKAFKA in each for each in world.notes] == [True]
        assert ERROR in outcome(world, LIBRDKAFKA, ERROR)


def test_a_disruption_excuses_errors_up_to_the_end_of_the_next_test():
    with fake_world() as world:
        uses = [True]
        with world.owner(is_used=lambda: uses[-1]):
            world.run("orders", strict=True)
        assert not outcome(world, lambda: owners.disrupt(world.broker), ERROR)
        uses.append(False)
        assert not outcome(world)
        uses.append(True)
        assert not outcome(world, ERROR)
        assert ["fault or outage" in each for each in world.notes] == [True, True]
        assert outcome(world, ERROR)
        other = Broker("other:9092")
        assert outcome(world, lambda: owners.disrupt(other), ERROR)
        assert outcome(world, ERROR, owners.disrupt)


def test_a_lasting_fault_excuses_errors():
    with fake_world() as world:
        world.broker.is_faulty = True
        world.run("orders", strict=True)
        assert [outcome(world, ERROR) for _ in range(3)] == [""] * 3


def test_under_chaos_nothing_fails():
    with fake_world() as world:
        world.run("orders", strict=True)
        owners.current.settings = replace(owners.current.settings, has_chaos=True)
        assert not outcome(world, ERROR, lambda: world.process.exit(0))
        assert ["strict fails nothing" in each for each in world.notes] == [True]


def test_an_expected_error_is_required_and_accepted_in_one_test():
    with fake_world() as world:
        service = world.run("orders", strict=True)

        def expect():
            service.expect_error("KeyError: .room")

        entry = f"{ERROR}\n{TRACE}"
        assert not outcome(world, expect, entry, entry)
        assert not outcome(world, entry, expect)
        assert not outcome(world, expect, lambda: world.after(4, lambda: world.process.print(entry)))
        assert "room" in outcome(world, entry)
        assert "other" in outcome(world, expect, entry, "ERROR:root:other")
        start_s = world.now_s
        assert "no error that matches `KeyError: .room`" in outcome(world, expect, "INFO KeyError: 'room'")
        assert 5 <= world.now_s - start_s < 6
        assert not outcome(world)
        assert world.notes == []


def test_ignored_errors_concern_no_test():
    for patterns in ("room", ["other", re.compile("ROOM", re.IGNORECASE)]):
        with fake_world() as world:
            service = world.run("orders", strict=True, ignore_errors=patterns)
            world.process.print(TRACE)
            assert not outcome(world, f"{ERROR}\n{TRACE}")
            assert not outcome(world, TRACE, lambda: service.expect_error("KeyError"))  # noqa: B023
            assert outcome(world, ERROR)
            assert world.notes == []


@pytest.mark.parametrize("pattern", ['field "größe" is missing 🙁', r"C:\\new", r"gr\\u00f6", r"(?m)^KeyError: 'room'"])
def test_patterns_match_the_text_of_a_json_log_with_or_without_escapes(pattern):
    line = json.dumps({"level": "error", "event": 'C:\\new: field "größe" is missing 🙁', "exception": TRACE})
    with fake_world() as world:
        service = world.run("orders", strict=True)
        assert not outcome(world, lambda: service.expect_error(pattern), line)
    with fake_world() as world:
        world.run("orders", strict=True, ignore_errors=[pattern])
        assert not outcome(world, line)
        assert outcome(world, line.replace("gr", "").replace("C:", "").replace("Key", ""))


@pytest.mark.slow
def test_many_errors_hide_no_other_one(monkeypatch):
    monkeypatch.setattr(error_watch, "MAX_CHARS", 0)
    many = "\n".join(["ERROR:root:noise"] * 2 * error_watch.MAX_ERRORS)
    with fake_world() as world:
        service = world.run("orders", strict=True, ignore_errors="noise")
        assert ERROR in outcome(world, many, ERROR, many)
        others = many.replace("noise", "invalid")
        assert not outcome(world, lambda: service.expect_error("invalid"), others)
        assert "too many" in outcome(world, others, ERROR, others, lambda: service.expect_error("invalid"))


@pytest.mark.parametrize(
    ("room", "ignored", "kept"),
    [(0, "other", 5), (8, "other", 8), (8.9, "other", 8), (99, "other", 29), (99, "bill", 2)],
)
@pytest.mark.parametrize("text", [ERROR, "ALERT: cannot bill"], ids=["certain", "doubtful"])
def test_memory_is_limited_by_count_and_size_and_is_free_again_after_a_test(monkeypatch, text, room, ignored, kept):
    """`room` is the size limit in errors. The last of the 30 errors can still grow, so it is always held too."""
    monkeypatch.setattr(error_watch, "MAX_ACCEPTED", 2)
    monkeypatch.setattr(error_watch, "MAX_ERRORS", 5)
    monkeypatch.setattr(error_watch, "MAX_CHARS", room * (len(text) + error_watch._OVERHEAD_CHARS))
    with fake_world() as world:
        program, held = world.run("orders", strict=True, ignore_errors=ignored)._program, []
        for _ in range(2):
            outcome(world, *[text] * 30, program.settle, lambda: held.append(len(program.errors._errors)))
        assert held == [kept + 1] * 2


def test_wrong_arguments_are_rejected():
    with fake_world() as world:
        with pytest.raises(ValueError, match=r"^ignore_errors: .*pass strict=True"):
            world.run(ignore_errors=["x"])
        with pytest.raises(ValueError, match=r"re\.escape"):
            world.run(strict=True, ignore_errors=["("])
        with pytest.raises(ValueError, match=r"^errors: .*pass strict=True"):
            world.run(errors="x")
        with pytest.raises(ValueError, match=r"^errors: "):
            world.run(strict=True, errors="(")
        with pytest.raises(TypeError, match="strict: expected"):
            world.run(strict="false")
        with pytest.raises(RuntimeError, match="no test is running"):
            world.run(strict=True).expect_error("x")
        with world.test(), pytest.raises(RuntimeError, match="pass strict=True"):
            world.run().expect_error("x")


@pytest.mark.parametrize("then", ["nothing", "wait", "stop", "start", "__exit__"])
def test_an_exit_with_code_0_fails_one_test_unless_it_waits(then):
    for reads, quiet_s in product([("orders",), ()], [None, 1]):
        with fake_world() as world:
            service = world.run(*reads, strict=True)
            steps = [lambda: world.process.exit(0), lambda: sharing.check_programs(SERVERS)]
            failure = outcome(world, *steps, getattr(service, then, "INFO done"), quiet_s=quiet_s)
            assert ("exited by itself with code 0" in failure) == (bool(reads) and then != "wait")
            assert not outcome(world)
            assert (world.process.exit_code is None) == (then == "start" or (bool(reads) and then != "__exit__"))
            assert world.notes == []


def test_a_stopped_program_may_exit_with_code_0(monkeypatch):
    monkeypatch.setattr(Process, "terminate", lambda process, others_after_s: process.exit(0))
    with fake_world() as world:
        service = world.run("orders", strict=True)
        assert not outcome(world, service.stop)
        assert not outcome(world)
        assert world.notes == []


def test_a_crash_fails_a_test_without_the_final_wait():
    with fake_world() as world:
        world.run("orders", strict=True)
        assert "code 3" in outcome(world, lambda: world.process.exit(3))


def test_an_exit_between_tests_gives_a_note():
    with fake_world() as world:
        world.run("orders", strict=True)
        world.process.exit(0)
        assert not outcome(world)
        assert ["was restarted" in each for each in world.notes] == [True]


@pytest.mark.parametrize("strict", [None, False])
def test_without_strict_there_are_only_notes(strict):
    with fake_world() as world:
        service = world.run("orders", strict=strict)
        assert not outcome(world, ERROR, lambda: world.process.exit(0), service.wait, quiet_s=1)
        assert not outcome(world, quiet_s=1)
        assert world.notes == []
        assert not outcome(world, TRACE, lambda: world.process.exit(0), quiet_s=1)
        assert not outcome(world)
        assert ["strict=True" in each for each in world.notes] == [True, True] * (strict is None)
