"""Tests the group page's explanations of why a group makes no progress."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from blumfeld.client.errors import NoBroker
from blumfeld.console import group_diagnosis
from blumfeld.console.control import Controls
from blumfeld.console.templating import url
from blumfeld.testing import Cluster, Kafka
from tests.cli.shell import commit
from tests.console.console_client import ConsoleClient, Page
from tests.console.readers import reading


def why(page: Page) -> str:
    return " ".join(page.soup.select_one("#why").get_text().split())


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
async def test_group_page_explains_rebalances_and_unconsumed_partitions(
    kafka_broker: Cluster, kafka: Kafka, kafka_group: str, protocol: str
) -> None:
    topic, other = kafka.topic(), kafka.topic()
    kafka.produce(topic, "two coffees")
    kafka.produce(other, "a tea")
    commit(kafka.bootstrap_servers, kafka_group, other, 0)
    home, controls = url("groups", "group", id=kafka_group), Controls(lambda: {1: str(kafka_broker.control().url)})
    async with ConsoleClient(kafka.bootstrap_servers, controls=controls) as console_client:
        page = await console_client.get(home)
        assert why(page).startswith("The group has no active members: no consumer is running")
        with reading(kafka.bootstrap_servers, kafka_group, topic, **{"group.protocol": protocol}):
            page = await console_client.until(
                home, lambda page: f"unconsumed records in {other}-0, but no member" in why(page)
            )
            assert "no member subscribes to the topic" in why(page)
            page = await console_client.until(home, lambda page: "Rebalanced" in why(page))
            assert "joined" in why(page)
        page = await console_client.until(home, lambda page: "The group has no active members" in why(page))


async def test_a_failed_lookup_of_a_blocking_transaction_is_reported() -> None:
    async def cached(*_):
        raise NoBroker("no broker could be reached")

    blocked = [SimpleNamespace(topic="orders", partition=0)]
    [found] = await group_diagnosis._transactions(SimpleNamespace(cached=cached), blocked)
    assert found.text.endswith("Failed to look it up: no broker could be reached")
