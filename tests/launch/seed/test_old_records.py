"""Tests the warning about a seed's records that are older than their topic's retention."""

import asyncio
from unittest.mock import AsyncMock

import pytest

from blumfeld.cli.servers.temporary_broker import SEED_WARNING
from blumfeld.client.admin.configs import Configs
from blumfeld.client.errors import NoBroker, RequestFailed
from blumfeld.launch.seed.seed_file import apply_seed, read_seed
from blumfeld.protocol.errors import ErrorCode
from blumfeld.rpc.errors import UnsupportedByPeer
from tests.helpers.sent_requests import count_requests
from tests.helpers.simulated_kafka import simulated_kafka
from tests.testing.pytest_runs import run

HOUR_MS = 3_600_000
OLD = {"records": [{"key": "tea", "value": "2.50", "timestamp": 1000}]}


@pytest.fixture
def kit():
    with simulated_kafka() as kit:
        yield kit


def warnings_of(kit, topics, now_ms=None, *, refill=(), **fields):
    seed, found = read_seed({"topics": topics, **fields}), []
    kit.universe.run(apply_seed(kit._cluster, seed, now_ms, refill=refill, warn=found.append))
    return found


@pytest.mark.quick_sample(one_in=2)
@pytest.mark.parametrize(
    ("config", "warns"),
    [
        ({"retention.ms": HOUR_MS - 1}, True),
        ({"retention.ms": 0}, True),
        ({"retention.ms": HOUR_MS}, False),
        ({"retention.ms": -1}, False),
        ({"retention.ms": 1, "message.timestamp.type": "LogAppendTime"}, False),
        ({"retention.ms": 2**63 - 1}, False),
        ({"retention.ms": 1, "cleanup.policy": "compact"}, False),
        ({"retention.ms": 1, "cleanup.policy": "compact,delete"}, True),
    ],
)
def test_the_oldest_record_is_compared_with_the_retention_that_applies_to_it(kit, config, warns):
    now_ms = kit._now_ms() - 5000  # the given time counts, not that of the client
    records = [{"key": "k", "value": "v", "timestamp": each} for each in (now_ms, now_ms - HOUR_MS, None)]
    assert len(warnings_of(kit, {"menu": {"config": config, "records": records}}, now_ms)) == warns


def test_one_warning_names_the_record_and_all_topics(kit):
    counts = count_requests(kit._cluster)
    [warning] = warnings_of(kit, {"menu": OLD, "recent": {"records": ["a"]}, "prices": OLD})
    assert f"Warning: {warning}".startswith(SEED_WARNING)  # `run` and `crash-test` relay it by this prefix
    assert "from 1970-01-01T00:00:01.000Z" in warning
    assert "the retention of menu (retention.ms=604800000)" in warning
    assert "The same applies to records of prices." in warning
    assert counts["DescribeConfigs"] == 1
    assert [record.timestamp for record in kit.consume("menu")] == [1000]


def test_the_advice_ends_the_warning_and_renews_the_records(kit):
    assert warnings_of(kit, {"menu": OLD}, refresh_timestamps=True) == []
    assert kit.consume("menu")[0].timestamp > kit._now_ms() - HOUR_MS


def test_a_seed_without_timestamps_reads_no_configs(kit):
    counts = count_requests(kit._cluster)
    assert warnings_of(kit, {"menu": {"config": {"retention.ms": 0}, "records": ["a"]}}) == []
    assert "DescribeConfigs" not in counts


def test_an_existing_topic_is_checked_only_if_it_is_refilled(kit):
    kit.topic("menu", config={"retention.ms": 5})
    assert warnings_of(kit, {"menu": OLD}) == []
    [warning] = warnings_of(kit, {"menu": OLD}, refill=["menu"])
    assert "(retention.ms=5)" in warning


def test_a_topic_that_a_broker_does_not_know_yet_is_asked_for_again(kit, monkeypatch):
    monkeypatch.setattr(Configs, "describe_many", AsyncMock(return_value={}))
    [warning] = warnings_of(kit, {"menu": OLD})
    assert "already older" in warning


async def never_respond(*_):
    await asyncio.Event().wait()


@pytest.mark.quick_sample(one_in=3)
@pytest.mark.parametrize(
    "failure",
    [
        RequestFailed(ErrorCode.TOPIC_AUTHORIZATION_FAILED, "configs"),
        NoBroker("no broker responds"),
        UnsupportedByPeer("DescribeConfigs"),
        never_respond,
    ],
    ids=["denied", "no broker", "unsupported", "no response"],
)
@pytest.mark.parametrize("fails_at_once", [False, True])
def test_a_check_that_fails_is_reported_and_does_not_fail_the_seed(kit, monkeypatch, failure, fails_at_once):
    first_failure = failure if fails_at_once else None
    monkeypatch.setattr(Configs, "describe_many", AsyncMock(return_value={}, side_effect=first_failure))
    monkeypatch.setattr(Configs, "describe", AsyncMock(side_effect=failure))
    [warning] = warnings_of(kit, {"menu": OLD, "prices": OLD})
    assert f"Warning: {warning}".startswith(SEED_WARNING)
    assert "the retention of menu, prices could not be read" in warning
    assert kit.offsets("prices") == {0: 1}


@pytest.mark.slow
def test_under_pytest_the_warning_is_in_the_summary_even_if_warnings_are_errors(tmp_path):
    text = f"""
        import pytest

        @pytest.mark.kafka(seed={{"topics": {{"menu": {OLD}}}}})
        def test_seeds(kafka):
            kafka.seed({{"topics": {{"prices": {OLD}}}}})
    """
    said = run(tmp_path, "-W", "error", "-p", "no:asyncio", test_suite=text)
    assert said.count("older than the retention of menu") == 1
    assert said.count("older than the retention of prices") == 1


def test_every_new_topic_is_checked_and_a_long_list_of_them_is_shortened(kit, monkeypatch):
    monkeypatch.setattr(Configs, "describe_many", AsyncMock(return_value={}))
    [warning] = warnings_of(kit, dict.fromkeys("abcdefgh", OLD))
    assert "The same applies to records of b, c, d, e, f and 2 more." in warning
