"""Tests what a failed assertion or wait shows: where its traceback ends, and what its message says."""

import json
from pathlib import Path
from unittest.mock import Mock

import pytest

import blumfeld
from blumfeld.client.errors import RequestFailed
from blumfeld.protocol.errors import ErrorCode
from blumfeld.testing import consumer_reads
from blumfeld.testing.helpers import polling
from blumfeld.testing.helpers.matching.differences import compare, is_mismatch, parse_json
from blumfeld.testing.kafka import connection_of
from tests.helpers.simulated_kafka import simulated_kafka

PACKAGE = Path(blumfeld.__file__).parent


@pytest.fixture(scope="module")
def client():
    with simulated_kafka() as kafka:
        kafka.produce("orders", {"lines": [1]})
        yield kafka


def shown_functions(failure):
    """Return the functions of the package that pytest shows in a traceback, without the loop that they all share."""
    entries = [entry for entry in failure.traceback.filter(failure) if Path(entry.path).is_relative_to(PACKAGE)]
    return [entry.name for entry in entries if entry.path != Path(polling.__file__)]


CALLS = {
    "assert_produced": ("orders", "absent"),
    "assert_not_produced": ("orders",),
    "assert_committed": ("shop", "orders"),
    "assert_consumed": ("shop", "orders"),
    "wait_for_assignment": ("shop",),
    "wait_until_consumed": ("shop", "orders"),
}


@pytest.mark.parametrize("cause", ["the verdict", "a crashed service"])
@pytest.mark.parametrize("method", CALLS)
def test_the_traceback_of_a_failure_ends_in_the_test(client, monkeypatch, method, cause):
    if cause == "a crashed service":
        monkeypatch.setattr(connection_of(client), "checks", [Mock(side_effect=[None, AssertionError(cause)])])
    with pytest.raises((AssertionError, TimeoutError)) as failure:
        getattr(client, method)(*CALLS[method], timeout=0)
    assert shown_functions(failure) == []


def test_the_traceback_of_a_predicate_leads_from_the_test_to_the_predicate(client):
    with pytest.raises(ZeroDivisionError) as failure:
        client.assert_produced("orders", {"lines": [lambda line: line / 0]}, timeout=0)
    assert shown_functions(failure) == []


def test_only_a_missing_topic_counts_as_an_empty_one(client, monkeypatch):
    async def deny(topic):
        raise RequestFailed(ErrorCode.TOPIC_AUTHORIZATION_FAILED, f"topic {topic}")

    monkeypatch.setattr(connection_of(client), "is_unknown", deny)
    with pytest.raises(RequestFailed, match="TOPIC_AUTHORIZATION_FAILED"):
        client.assert_produced("orders", times=0, timeout=0)


def test_a_topic_that_appears_during_a_watch_is_no_longer_missing(client, monkeypatch):
    monkeypatch.setattr(client, "between_polls", lambda: client.produce("late", "tea"))
    client.assert_not_produced("late", "soup", timeout=2)


def test_a_missing_partition_is_named(client):
    with pytest.raises(AssertionError, match=r"^orders has no partition 1$"):
        client.assert_committed("shop", "orders", partition=1)


@pytest.mark.parametrize("method", ["assert_committed", "assert_consumed", "wait_for_assignment"])
def test_a_wait_that_uses_fetches_starts_their_tracking(client, monkeypatch, method):
    monkeypatch.setattr(consumer_reads, "start_tracking", Mock(side_effect=LookupError))
    with pytest.raises(LookupError):
        getattr(client, method)(*CALLS[method])


@pytest.mark.parametrize(
    ("pattern", "actual", "differences"),
    [
        ([1, 2], [1, 2], []),
        ([1, 2], [1, 3], ["v[1]: expected 2, found 3"]),
        ([1, 2, 3], [1], ["v: expected 3 item(s), found 1", "v[1]: 2 is missing", "v[2]: 3 is missing"]),
        ([1], [1, 2, 3], ["v: expected 1 item(s), found 3", "v[1]: 2 is extra", "v[2]: 3 is extra"]),
        ({"a": None}, {}, ["v.a: expected None, but the record has no such field"]),
        ({}, {"a": 1}, ["v.a: found 1, but the expected value has no such field (partial=True ignores it)"]),
    ],
)
def test_each_missing_extra_and_different_item_has_a_line(pattern, actual, differences):
    found = compare(pattern, actual, "v")
    assert (list(map(str, found)), is_mismatch(found)) == (differences, bool(differences))


@pytest.mark.parametrize("encoding", [None, "utf-8", "utf-8-sig", "utf-16", "utf-32-be"])
def test_json_in_any_encoding_keeps_the_digits_of_its_numbers(encoding):
    text = '["é", 1.10]'
    found = parse_json(text.encode(encoding) if encoding else text)
    assert (found, found[1].digits) == (json.loads(text), "1.10")
