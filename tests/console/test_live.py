"""Tests the live view of replicas, leaders and cluster events."""

from __future__ import annotations

from typing import Any

import pytest

from blumfeld.console.control import Controls
from blumfeld.console.events import describe_change
from blumfeld.testing import Cluster
from tests.console.console_client import ConsoleClient


def change(leader: int, isr: list[int], before: tuple[int, list[int]]) -> dict[str, Any]:
    what = {"topic": "orders", "partition": 1, "leader": leader, "epoch": 5, "isr": isr}
    return {**what, "before": {"leader": before[0], "isr": before[1]}}


def test_cluster_changes_are_described() -> None:
    for what, words in (
        ({"term": 7, "controller": 2}, ["The controller quorum elected a new leader, controller 2, in epoch 7."]),
        ({"term": 7, "controller": None}, ["The controller quorum elected a new leader in epoch 7."]),
        ({"broker": 3, "lives": False}, ["Broker 3 is offline."]),
        (
            change(1, [1, 2], (3, [1, 2, 3])),
            [
                "orders-1: broker 1 is the leader in epoch 5 (previously broker 3).",
                "orders-1: broker 3 is no longer in sync.",
            ],
        ),
        (change(-1, [3], (3, [3])), ["orders-1: no leader in epoch 5 (previously broker 3)."]),
        (change(1, [1, 2, 3], (1, [1])), ["orders-1: brokers 2, 3 are in sync again."]),
    ):
        assert list(describe_change(what)) == words


@pytest.mark.slow
@pytest.mark.usefixtures("default_page_wait")
async def test_replicas_page_shows_leader_failover() -> None:
    with Cluster(brokers=3) as cluster:
        kafka = cluster.kafka
        kafka.topic("orders", partitions=3)
        for partition in range(3):
            kafka.produce("orders", "a", "b", partition=partition)
        controls = Controls(lambda: {each.id: str(each.control.url) for each in cluster.brokers.values()})
        async with ConsoleClient(cluster.bootstrap_servers, controls=controls) as console_client:
            await console_client.get("/brokers")
            page = await console_client.until(
                "/topics/orders/replicas", lambda page: {row["high watermark"] for row in page.rows()} == {"2"}
            )
            for row in page.rows():
                ends = sorted(row[f"broker {broker}"] for broker in (1, 2, 3))
                assert ends == ["○ in sync, end offset 2", "○ in sync, end offset 2", "● leader, end offset 2"]
            cluster.brokers[3].kill()
            await console_client.until("/topics/orders/replicas", lambda page: "previously broker 3" in page.main)
            await console_client.until(
                "/topics/orders/replicas", lambda page: page.main.count("no longer in sync") == 3
            )
            # The table may come from a broker that applies the change later than the broker that reports the events.
            await console_client.until(
                "/topics/orders/replicas", lambda page: {row["broker 3"] for row in page.rows()} == {"✕ offline"}
            )
            await console_client.until("/brokers", lambda page: "Broker 3 is offline." in page.main)
            page = await console_client.send(await console_client.get("/faults"), "Freeze clock")
            assert "applied only on node(s) 1, 2" in page.main
            assert (await console_client.get("/faults")).main.count("(frozen)") == 2
