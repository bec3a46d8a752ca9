"""Tests what a restart keeps, and the warning about what it discards."""

from __future__ import annotations

import gc
import os
import warnings

import pytest
from confluent_kafka import Producer

from blumfeld.control.client import Control
from blumfeld.testing import AssertionWarning, Cluster, restarts
from blumfeld.testing.helpers import notices

RESTARTS = {
    "broker": lambda cluster: cluster.broker.restart(),
    "cluster": lambda cluster: cluster.restart(),
    "kill": lambda cluster: (cluster.kill(), cluster.start()),
    "stop": lambda cluster: (cluster.stop(), cluster.start()),
    "steps": lambda cluster: (cluster.broker.stop(), cluster.broker.start(), cluster.broker.wait_ready()),
    "paused": lambda cluster: (cluster.pause(), cluster.kill(), cluster.restart()),
    "control port": lambda cluster: [
        Control(cluster.control_url).call(f"brokers/{verb}") for verb in ("kill", "start")
    ],
}


@pytest.fixture(autouse=True)
def unexpected(monkeypatch):
    """Collect the warnings that no `pytest.warns` expects."""
    monkeypatch.setattr(restarts, "TIME_LIMIT_S", None)  # A broker that misses it is assumed to have records.
    found = []
    monkeypatch.setattr(notices, "summaries", [found.append])
    yield
    assert not found


@pytest.mark.slow
def test_every_restart_warns_once_if_it_discards_records():
    with Cluster() as cluster:
        for name, restart in RESTARTS.items():
            cluster.kafka.topic("empty")
            restart(cluster)
            cluster.kafka.produce("orders", "tea")
            with pytest.warns(AssertionWarning, match=r"restarted empty.* of orders\..*keep_data=True") as caught:
                restart(cluster)
            (warning,) = [found for found in caught if found.category is AssertionWarning]
            assert warning.filename == __file__ or name == "control port"


@pytest.mark.slow
@pytest.mark.parametrize("keep_data", [True, False])
def test_every_restart_follows_keep_data_and_logs_requests(keep_data):
    with Cluster(keep_data=keep_data, requests=True) as cluster:
        for name, restart in RESTARTS.items():
            cluster.kafka.produce("orders", name)
            restart(cluster)
            cluster.kafka.assert_produced("orders", name, times=int(keep_data))
            Producer(cluster.clients.confluent | {"client.id": name}).list_topics(timeout=30)
            assert cluster.requests(client_id=name)
    assert not cluster.is_running
    assert not os.path.exists(cluster._scratch)


@pytest.mark.slow
@pytest.mark.parametrize("arguments", [{}, {"tls": True, "user": "alice:secret"}])
def test_data_kept_without_a_block_lasts_as_long_as_the_cluster(arguments):
    cluster = Cluster(keep_data=True, **arguments).start()
    try:
        cluster.kafka.produce("orders", "tea")
        RESTARTS["stop"](cluster)
        assert [record.value for record in cluster.kafka.consume("orders")] == [b"tea"]
    finally:
        cluster.stop()
    directory = cluster._scratch
    del cluster
    gc.collect()
    assert not os.path.exists(directory)


@pytest.mark.slow
def test_seed_is_lost_only_if_it_is_not_written_again():
    with Cluster(seed={"topics": {"menu": {"records": ["tea"]}}}) as cluster:
        cluster.restart()
        with pytest.warns(AssertionWarning, match="records of menu"):
            cluster.broker.restart()


@pytest.mark.slow
def test_restart_after_an_unexpected_exit_warns():
    with Cluster() as cluster:
        cluster.pause()
        cluster.resume()
        cluster.kafka.produce("orders", "tea")
        cluster.broker.process.kill()
        with pytest.warns(AssertionWarning, match="any records"):
            cluster.start()


@pytest.mark.slow
def test_restart_warns_if_the_broker_did_not_list_its_records_in_time(monkeypatch):
    monkeypatch.setattr(restarts, "TIME_LIMIT_S", 0.01)
    with Cluster() as cluster:
        cluster.broker.process.suspend()
        cluster.kill()
        with pytest.warns(AssertionWarning, match="any records"):
            cluster.start()


@pytest.mark.slow
def test_several_brokers_lose_records_only_to_stop():
    with Cluster(2) as cluster:
        cluster.kafka.produce("orders", "tea")
        cluster.kill()
        cluster.start()
        cluster.kafka.assert_produced("orders", timeout=30)
        cluster.stop()
        with pytest.warns(AssertionWarning, match=r"stop\(\) deleted"):
            cluster.start()


@pytest.mark.slow
def test_directory_in_the_config_keeps_records(tmp_path):
    with Cluster(config={"log.dirs": tmp_path}) as cluster:
        cluster.kafka.produce("orders", "tea")
        cluster.restart()
        cluster.kafka.assert_produced("orders")


@pytest.mark.slow
async def test_async_block_removes_the_kept_data():
    async with Cluster(keep_data=True) as cluster:
        await cluster.kafka.aio.produce("orders", "tea")
        RESTARTS["stop"](cluster)
        await cluster.kafka.aio.assert_produced("orders")
    assert not os.path.exists(cluster._scratch)


@pytest.mark.parametrize("arguments", [{"brokers": 3}, {"data": "data"}, {"keep_data": "data"}])
def test_impossible_keep_data_is_refused(arguments):
    with pytest.raises((TypeError, ValueError), match="keep_data"):
        Cluster(**{"keep_data": False} | arguments)


def test_warning_is_logged_outside_pytest_if_warnings_are_errors(caplog):
    notices.summaries.clear()
    with warnings.catch_warnings(action="error"):
        notices.warn_without_failing("lost")
    assert caplog.messages == ["lost"]


@pytest.mark.slow
def test_a_cluster_stops_although_no_thread_can_start(monkeypatch):
    def refuse(*arguments):
        raise RuntimeError("can't create new thread at interpreter shutdown")

    cluster = Cluster().start()
    with monkeypatch.context() as patch:
        patch.setattr("blumfeld.testing.kafka.ClientThread", refuse)
        cluster.stop()
    assert not cluster.is_running
