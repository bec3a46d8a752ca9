"""Tests which records count as delivered late, by a producer that an earlier test has not flushed."""

from datetime import UTC, datetime

import pytest
from freezegun import freeze_time

from blumfeld.testing.faults.clock import Clock
from blumfeld.testing.isolation.mode import Circumstances
from blumfeld.testing.view import MAX_LATE_RECORDS
from tests.testing.isolation.simulated_suite import values


@pytest.fixture
def window_ms(suite):
    """Run a test, and return a whole second that lies well within it."""
    with suite.test() as kafka:
        kafka.topic("totals")
        second_ms = (suite.now_ms() // 1000 + 2) * 1000
        suite.world.pause(3)
    return second_ms


@pytest.fixture
def earlier_ms(window_ms):
    """A time within an earlier test."""
    return window_ms + 123


@pytest.mark.slow
def test_a_late_record_is_hidden_and_reported(suite, earlier_ms):
    with suite.test() as kafka:
        suite.raw.produce("orders", "late", key="o-1", timestamp=earlier_ms)
        with pytest.raises(AssertionError):
            kafka.assert_produced("orders", "late", timeout=0)
        kafka.assert_not_produced("orders", timeout=0)
        suite.raw.produce("orders", "timely")
        assert values(kafka.consume("orders", count=1)) == ["timely"]
        [line] = suite.report()
        assert "orders-0 offset 0 was hidden" in line
        assert "key b'o-1'  value b'late'" in line
    [(_, note)] = suite.notes
    assert "orders-0 offset 0 was hidden" in note
    with suite.test():
        assert suite.report() == []


@pytest.mark.slow
def test_the_report_names_only_the_first_late_records(suite, earlier_ms):
    with suite.test() as kafka:
        suite.raw.produce("orders", *["late"] * (MAX_LATE_RECORDS + 1), timestamp=earlier_ms)
        assert kafka.consume("orders") == []
        assert len(suite.report()) == MAX_LATE_RECORDS


@pytest.mark.slow
def test_a_late_record_does_not_make_assert_consumed_pass(suite, earlier_ms):
    with suite.test() as kafka:
        suite.raw.produce("orders", "late", timestamp=earlier_ms)
        suite.commit("shop", "orders", 0, 1)
        with pytest.raises(AssertionError, match="the topic is empty for this test"):
            kafka.assert_consumed("shop", "orders", timeout=0)
        with pytest.raises(AssertionError, match="only a commit past that counts"):
            kafka.assert_committed("shop", "orders", timeout=0)


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["topics", "reset"])
def test_the_other_modes_show_a_late_record_with_a_note(suite, earlier_ms, mode):
    with suite.test(mode) as kafka:
        suite.raw.produce("orders", "late", timestamp=earlier_ms)
        assert values(kafka.consume("orders")) == ["late"]
    assert "was made during an earlier test" in dict(suite.notes)["late records"]


@pytest.mark.slow
def test_only_a_timestamp_within_an_earlier_test_is_late(suite):
    times_ms = {"before the run": suite.now_ms() - 1}
    for number in (1, 2):
        with suite.test():
            times_ms[f"test {number}"] = suite.now_ms()
        times_ms[f"after test {number}"] = suite.now_ms()
    with suite.test() as kafka:
        times_ms |= {"this test": suite.now_ms(), "the future": suite.now_ms() + 60_001}
        for name, time_ms in times_ms.items():
            suite.raw.produce("orders", name, timestamp=time_ms)
        assert set(times_ms) - set(values(kafka.consume("orders"))) == {"test 1", "test 2"}


@pytest.mark.slow
def test_the_boundary_of_a_window_is_not_late(suite, window_ms):
    with suite.test() as kafka:
        for shift_ms in (-1, 0, 1):
            suite.raw.produce("totals", str(shift_ms), timestamp=window_ms + shift_ms)
        assert values(kafka.consume("totals")) == ["0"]


@pytest.mark.slow
@pytest.mark.parametrize("is_transactional", [False, True])
def test_a_timestamp_that_the_service_copies_from_this_tests_input_is_not_late(suite, earlier_ms, is_transactional):
    with suite.test() as kafka:
        if is_transactional:
            with kafka.transaction() as transaction:
                transaction.produce("orders", "input", timestamp=earlier_ms)
        else:
            kafka.produce("orders", "input", timestamp=earlier_ms)
        suite.raw.produce("totals", "copied", timestamp=earlier_ms)
        assert values(kafka.consume("orders") + kafka.consume("totals")) == ["input", "copied"]
    with suite.test() as kafka:
        suite.raw.produce("totals", "copied late", timestamp=earlier_ms)
        assert kafka.consume("totals") == []


@pytest.mark.slow
def test_a_record_of_a_wider_fixture_is_not_late(suite):
    with suite.test() as kafka, suite.wider_fixture():
        kafka.produce("orders", "seeded")
    with suite.test() as kafka:
        assert values(kafka.consume("orders")) == ["seeded"]


@pytest.mark.slow
def test_a_clock_that_is_frozen_within_an_earlier_test_hides_nothing(suite, earlier_ms):
    with suite.test() as kafka:
        with freeze_time(datetime.fromtimestamp(earlier_ms / 1000, UTC)):
            suite.raw.produce("orders", "frozen", timestamp=earlier_ms)
            kafka.assert_produced("orders", "frozen", timeout=0)
        assert values(kafka.consume("orders")) == ["frozen"]
    with suite.test() as kafka:
        suite.raw.produce("orders", "late", timestamp=earlier_ms)
        assert kafka.consume("orders") == []


@pytest.mark.slow
@pytest.mark.parametrize("date", ["2001-02-03 04:05:06.789", "2101-02-03 04:05:06.789"])
def test_a_clock_that_is_frozen_elsewhere_still_hides_a_late_record(suite, earlier_ms, date):
    with suite.test() as kafka, freeze_time(date):
        suite.raw.produce("orders", "late", timestamp=earlier_ms)
        kafka.produce("orders", "timely")
        assert values(kafka.consume("orders")) == ["timely"]


def test_advancing_the_clock_changes_no_tests_period(suite, earlier_ms):
    for _ in range(2):
        with suite.test() as kafka, Clock(suite).advance(minutes=5):
            kafka.produce("orders", "ahead")
            suite.raw.produce("orders", "at real time")
            suite.raw.produce("orders", "late", timestamp=earlier_ms)
            assert values(kafka.consume("orders")) == ["ahead", "at real time"]


@pytest.mark.slow
def test_the_time_of_a_broker_that_an_earlier_test_has_frozen_is_not_late(suite):
    with suite.test() as kafka:
        kafka.topic("audit", config={"message.timestamp.type": "LogAppendTime"})
        suite.world.pause(0.1)
        Clock(suite).freeze()
    with suite.test() as kafka:
        suite.raw.produce("audit", "appended")
        assert values(kafka.consume("audit")) == ["appended"]
        kafka.produce("orders", "produced")
        assert values(kafka.consume("orders")) == ["produced"]


@pytest.mark.slow
@pytest.mark.parametrize("is_committed", [False, True])
def test_a_late_record_in_a_transaction_is_hidden(suite, earlier_ms, is_committed):
    with suite.test() as kafka:
        transaction = suite.raw.transaction()
        transaction.produce("orders", "late", timestamp=earlier_ms)
        if is_committed:
            transaction.commit()
        for read_committed in (False, True):
            kafka.assert_not_produced("orders", read_committed=read_committed, timeout=0)


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["topics", "reset"])
def test_a_late_record_of_a_test_without_a_fixture_is_noted(suite, mode):
    with suite.test(mode):
        pass
    with suite.period() as unclaimed_ms:
        made_ms = suite.now_ms() | 1
    suite.isolation.modes[mode].prepare(Circumstances(follows_test=True, unclaimed_ms=unclaimed_ms))
    suite.isolation.modes[mode].begin_test()
    suite.raw.produce("orders", "late", timestamp=made_ms)
    assert values(suite.kafka.consume("orders")) == ["late"]
    assert [key for key, _ in suite.notes] == ["late records"]
