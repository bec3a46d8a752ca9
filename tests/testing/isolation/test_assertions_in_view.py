"""Tests that the assertions apply the view also to the records that they read only to prove their result."""

from dataclasses import make_dataclass
from unittest.mock import Mock

import pytest

from blumfeld.testing import assertions, group_progress
from blumfeld.testing.isolation import TOPICS


@pytest.mark.slow
def test_only_this_tests_records_count_as_hidden_behind_an_open_transaction(suite):
    with suite.test() as kafka:
        kafka.topic("stock", partitions=2, config={"cleanup.policy": "compact"})
        transaction = suite.raw.transaction()
        transaction.produce("stock", "open", key="tea", partition=0)
        kafka.produce("stock", "old", key="tea", partition=0, timestamp=1)
        made_ms = suite.now_ms()
    with suite.test() as kafka:
        kafka.produce("stock", "first", key="tea", partition=0)
        suite.raw.produce("stock", "late", key="tea", partition=0, timestamp=made_ms)
        for value in ("old", "late"):
            kafka.assert_not_produced("stock", value, read_committed=True, timeout=0)
        with pytest.raises(AssertionError, match="An earlier open transaction"):
            kafka.assert_not_produced("stock", "first", read_committed=True, timeout=0)


@pytest.mark.slow
def test_a_late_record_in_an_open_transaction_leaves_the_topic_empty(suite):
    with suite.test():
        made_ms = suite.now_ms()
    with suite.test() as kafka:
        suite.raw.produce("orders", "late", timestamp=made_ms)
        transaction = suite.raw.transaction()
        transaction.produce("orders", "late", timestamp=made_ms)
        suite.commit("shop", "orders", 0, 2)
        with pytest.raises(AssertionError, match="the topic is empty for this test"):
            kafka.assert_consumed("shop", "orders", timeout=0)


def test_a_groups_lag_omits_only_the_old_records_that_it_has_not_committed():
    first_offsets = {"orders": {0: 5, 1: 5}, "stock": {0: 9}}
    connection = Mock(first_offsets=first_offsets.get)
    committed = {("orders", 0): 3, ("orders", 1): 6, ("orders", 2): 0, ("stock", 0): 0, ("deleted", 0): 0}
    group = make_dataclass("Summary", ["committed", "lag", "lags"])(committed, 14, {"orders": 10, "stock": 4})
    found = group_progress.within_test(connection, group)
    assert (found.lag, found.lags) == (8, {"orders": 8, "stock": 0})


@pytest.mark.slow
def test_the_other_modes_do_not_read_a_topic_to_prove_that_it_was_consumed(suite):
    with suite.test(TOPICS):
        made_ms = suite.now_ms()
    with suite.test(TOPICS) as kafka:
        suite.raw.produce("orders", "late", timestamp=made_ms)
        suite.commit("shop", "orders", 0, 1)
        kafka.assert_consumed("shop", "orders", timeout=0)
    assert suite.notes == []


@pytest.mark.slow
def test_an_absence_names_this_test_and_is_reported_to_its_observers(suite, monkeypatch):
    monkeypatch.setattr(assertions, "absence_observers", [(observed := []).append])
    with suite.test() as kafka:
        kafka.assert_not_produced("orders", timeout=0)
        with pytest.raises(AssertionError, match="the topic has no records of this test"):
            kafka.assert_produced("orders", timeout=0)
        kafka.produce("orders", "tea")
        kafka.assert_produced("orders", timeout=0)
    assert len(observed) == 1
