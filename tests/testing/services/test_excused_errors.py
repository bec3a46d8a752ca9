"""For how long a fault excuses a strict program's errors, however many they are."""

import pytest

from blumfeld.testing.helpers.owners import Kind, owners
from blumfeld.testing.services import error_watch
from tests.testing.services.fakes import ERROR, fake_world, outcome

LIBRDKAFKA = "%3|1700000000.000|FAIL|rdkafka#consumer-1| [thrd:main]: Connection refused"
LIMIT = 5


@pytest.mark.parametrize("count", [LIMIT, 3 * LIMIT])
@pytest.mark.parametrize(
    ("text", "is_disrupted", "fails"), [(ERROR, False, True), (ERROR, True, False), (LIBRDKAFKA, False, False)]
)
def test_the_number_of_errors_does_not_change_the_verdict(monkeypatch, count, text, is_disrupted, fails):
    monkeypatch.setattr(error_watch, "MAX_ERRORS", LIMIT)
    monkeypatch.setattr(error_watch, "MAX_CHARS", 0)
    with fake_world() as world:
        world.run("orders", strict=True)
        assert bool(outcome(world, lambda: is_disrupted and owners.disrupt(world.broker), *[text] * count)) == fails
        assert not outcome(world)


@pytest.mark.parametrize("faulty_tests", [0, 1, 3])
def test_a_program_has_one_whole_test_without_faults_to_recover(faulty_tests):
    with fake_world() as world:
        world.run("orders", strict=True)
        world.broker.is_faulty = bool(faulty_tests)
        assert not outcome(world, lambda: owners.disrupt(world.broker), ERROR)
        assert [outcome(world, ERROR) for _ in range(faulty_tests)] == [""] * faulty_tests
        world.broker.is_faulty = False
        assert [bool(outcome(world, ERROR)) for _ in range(2)] == [False, True]


def test_an_error_that_a_failed_block_has_not_judged_gives_a_note():
    def fail():
        with world.run("orders", strict=True):
            world.process.print(ERROR)
            raise KeyError

    with fake_world() as world, world.owner(Kind.RUN):
        with pytest.raises(KeyError):
            fail()
        assert [ERROR in each for each in world.notes] == [True]


@pytest.mark.parametrize(("count", "others"), [(1, ""), (2, ", and 1 more after it"), (3, ", and 2 more after it")])
def test_a_failure_shows_the_first_error_and_counts_the_others_that_have_no_excuse(count, others):
    with fake_world() as world:
        world.run("orders", strict=True)
        failure = outcome(world, LIBRDKAFKA, *(f"{ERROR} order {number}" for number in range(count)))
        assert f"during this test{others}:" in failure
        assert [number for number in range(count) if f"order {number}" in failure] == [0]
