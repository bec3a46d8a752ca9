"""Tests the description of the state that earlier tests have left in a cluster."""

import asyncio
from unittest.mock import Mock

import pytest

from blumfeld.client.errors import ClientError
from blumfeld.testing.isolation import leaked_state
from blumfeld.testing.kafka import connection_of
from tests.helpers.sent_requests import count_requests

NOTHING = [{}, ([], {}), set(), set()]


def ask_everything(connection):
    return [
        leaked_state.end_offsets(connection),
        leaked_state.find_leftovers(connection, {}),
        leaked_state.consumed_topics(connection),
        leaked_state.empty_topics(connection, {"orders"}),
    ]


@pytest.mark.slow
def test_each_kind_of_leftover_has_a_line(suite):
    kafka, connection = suite.raw, connection_of(suite.raw)
    kafka.produce("unchanged", "tea")
    initial = leaked_state.end_offsets(connection)
    assert leaked_state.find_leftovers(connection, initial) == ([], {"orders": {0: 0}, "unchanged": {0: 1}})

    kafka.topic("stock", partitions=2)
    kafka.topic("gone")
    with kafka.transaction("finished") as transaction:
        transaction.produce("orders", "committed")
    kafka.transaction("payments").produce("orders", "open")
    suite.subscribe("orders", "shop")
    for group, topic in [("mail", "stock"), ("mail", "orders"), ("audit", "gone")]:
        suite.commit(group, topic, 0, 0)
    kafka.delete_topic("gone")
    (members, transaction, *others), _ = leaked_state.find_leftovers(connection, initial)
    assert members == "group shop still had members (Stable)"
    assert "payments" in transaction
    assert others == [
        "topic orders had extra records: end offsets {0: 3} instead of {0: 0}",
        "topic stock already existed, with end offsets {0: 0, 1: 0}",
        "group mail had committed offsets of orders, stock",
    ]
    assert leaked_state.consumed_topics(connection) == {"orders"}

    kafka.topic("half", partitions=2)
    kafka.produce("half", "tea", partition=1)
    assert leaked_state.empty_topics(connection, {"gone", "half", "orders", "stock"}) == {"stock"}


@pytest.mark.slow
def test_every_topic_is_checked_with_the_same_requests(suite):
    connection = connection_of(suite.raw)
    counts = count_requests(connection.client)
    leaked_state.find_leftovers(connection, {})
    for_one_topic = counts.copy()
    suite.raw.seed({"topics": [*(f"audit-{number}" for number in range(60)), "_schemas", "refunds"]})
    initial = leaked_state.end_offsets(connection)
    for topic in "_schemas", "refunds":
        suite.raw.produce(topic, "one")
    counts.clear()
    lines, ends = leaked_state.find_leftovers(connection, initial)
    assert lines == [
        "topic _schemas had extra records: end offsets {0: 1} instead of {0: 0}",
        "topic refunds had extra records: end offsets {0: 1} instead of {0: 0}",
    ]
    assert (len(ends), counts) == (63, for_one_topic)


def test_the_lines_have_a_limit(suite, monkeypatch):
    for topic in "cba":
        suite.raw.topic(topic)
    for limit, last in [(4, "topic orders already existed, with end offsets {0: 0}"), (3, "and 1 more")]:
        monkeypatch.setattr(leaked_state, "MAX_LINES", limit)
        lines, ends = leaked_state.find_leftovers(connection_of(suite.raw), {})
        assert (len(lines), lines[-1], list(ends)) == (4, last, ["a", "b", "c", "orders"])


def test_a_cluster_that_cannot_be_asked_has_no_leftovers(suite, monkeypatch):
    connection = connection_of(suite.raw)
    assert ask_everything(None) == NOTHING
    for error in (ClientError("no broker"), RuntimeError("the client is closed")):
        monkeypatch.setattr(connection.client, "metadata", Mock(side_effect=error))
        assert ask_everything(connection) == NOTHING

    monkeypatch.setattr(connection.client, "metadata", lambda *_: asyncio.sleep(60))
    started_ms = suite.now_ms()
    assert leaked_state.end_offsets(connection) == {}
    assert suite.now_ms() - started_ms == pytest.approx(2000, abs=10)
