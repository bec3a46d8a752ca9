"""Tests the hint that a failure gets if its topic is empty because the records were deleted."""

import asyncio
from unittest.mock import AsyncMock

import pytest

from blumfeld.client.consumer.consumer import Consumer
from blumfeld.client.errors import NoBroker
from blumfeld.testing import failure_report
from blumfeld.testing.connection import HINT_TIMEOUT_S, Connection
from blumfeld.testing.helpers.matching.decoding import RecordFormatter
from blumfeld.testing.isolation import MODES, RECORDS, TOPICS
from tests.testing.isolation.simulated_suite import simulated_suite

HINT = "Retention is a possible cause"
CHECKS = {
    "assert_produced": lambda kafka: kafka.assert_produced("orders", "tea", timeout=0),
    "read_committed": lambda kafka: kafka.assert_produced("orders", times=1, read_committed=True, timeout=0),
    "consume": lambda kafka: kafka.consume("orders", count=5, timeout=0),
    "assert_committed": lambda kafka: kafka.assert_committed("shop", "orders", timeout=0),
    "assert_consumed": lambda kafka: kafka.assert_consumed("shop", "orders", timeout=0),
    "wait_until_consumed": lambda kafka: kafka.wait_until_consumed("shop", "orders", timeout=0),
}


@pytest.fixture
def suite():
    with simulated_suite() as found:
        yield found


def failure_of(kafka, check="assert_produced"):
    with pytest.raises((AssertionError, TimeoutError)) as failure:
        CHECKS[check](kafka)
    return str(failure.value)


def report_of(kafka):
    return "\n".join(failure_report._records(kafka, ["orders"], RecordFormatter(None)))


@pytest.mark.quick_sample(one_in=4)
@pytest.mark.parametrize("check", CHECKS)
@pytest.mark.parametrize("mode", MODES)
def test_a_failure_names_retention_once_all_records_are_deleted(suite, mode, check):
    with suite.test(mode) as kafka:
        kafka.produce("orders", "tea", "cake")
        suite.delete_records("orders", 0, 1)
        if check != "read_committed":  # which the remaining record satisfies
            assert HINT not in failure_of(kafka, check)
        assert HINT not in report_of(kafka)
        suite.delete_records("orders", 0, 2)
        assert f"\nthe records of orders were deleted, up to the offsets {{0: 2}}. {HINT}" in failure_of(kafka, check)
        assert HINT in report_of(kafka)


def test_a_topic_that_never_had_records_gets_no_hint(suite):
    with suite.test() as kafka:
        assert HINT not in failure_of(kafka)
        assert HINT not in report_of(kafka)


@pytest.mark.quick_sample(one_in=2)
@pytest.mark.parametrize("later_mode", MODES)
@pytest.mark.parametrize("earlier_mode", MODES)
def test_the_deletions_of_the_isolation_do_not_count(suite, earlier_mode, later_mode):
    with suite.test(earlier_mode) as kafka:
        kafka.produce("orders", "cake")
    with suite.test(later_mode) as kafka:
        assert HINT not in failure_of(kafka)
        assert HINT not in report_of(kafka)


def test_a_deletion_beyond_that_of_the_isolation_counts(suite):
    with suite.test(RECORDS) as kafka:
        kafka.produce("orders", "cake")
    with suite.test(RECORDS) as kafka:
        kafka.produce("orders", "tea")
        suite.delete_records("orders", 0, 2)
        assert HINT in failure_of(kafka)
    with suite.test(RECORDS) as kafka:
        assert HINT not in failure_of(kafka)


def test_the_deleted_records_of_a_shared_fixture_count_in_later_tests(suite):
    with suite.test(RECORDS, wider_fixture=lambda: suite.kafka.produce("orders", "tea")):
        suite.delete_records("orders", 0, 1)
    with suite.test(RECORDS) as kafka:
        assert HINT in failure_of(kafka)


async def never_respond(*_):
    await asyncio.Event().wait()


@pytest.mark.parametrize("outage", [NoBroker("no broker responds"), never_respond], ids=["down", "paused"])
def test_an_outage_neither_replaces_a_failure_nor_delays_it_for_long(suite, monkeypatch, outage):
    with suite.test(TOPICS) as kafka, monkeypatch.context() as patch:
        patch.setattr(Consumer, "offsets_now", AsyncMock(side_effect=outage))
        began_ms = suite.now_ms()
        with pytest.raises(AssertionError, match="found no commit"):
            kafka.assert_committed("shop", "orders", 1, timeout=0)
        assert suite.now_ms() - began_ms < 2 * HINT_TIMEOUT_S * 1000


@pytest.mark.parametrize("values", [(), ("cake",)], ids=["empty", "other record"])
def test_a_failure_looks_for_a_deletion_only_if_it_has_read_no_record(suite, monkeypatch, values):
    monkeypatch.setattr(Connection, "deletion_hint", lambda *_: HINT)
    with suite.test() as kafka:
        for value in values:
            kafka.produce("orders", value)
        assert (HINT in failure_of(kafka)) == (not values)
