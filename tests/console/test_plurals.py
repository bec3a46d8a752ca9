"""Tests that messages use the singular or plural that matches a count or a list."""

from __future__ import annotations

from typing import Any
from unittest.mock import AsyncMock, Mock, PropertyMock, patch

import pytest

from blumfeld.client.consumer.scan import Topic
from blumfeld.console import group_diagnosis, search
from blumfeld.console.forms import Form
from blumfeld.console.overview import Overview
from blumfeld.console.pages import faults
from blumfeld.console.pages.group import MAX_TOPICS, ranges
from blumfeld.testing import Kafka, unique_name
from tests.cli.shell import commit
from tests.console.console_client import ConsoleClient


@pytest.mark.parametrize(
    ("partitions", "text"), [(1, "partition 0"), (2, "partitions 0, 1"), (6, "partitions 0, 1, 2, 3, 4 and 1 more")]
)
def test_skipped_partitions(partitions: int, text: str) -> None:
    notice = search.missing_partitions_notice(Mock(partition=None), Topic("orders", bytes(16), partitions, {}))
    assert notice == f"Skipped {text} because no leader responded."


@pytest.mark.parametrize(("more", "text"), [(1, "and 1 more topic"), (2, "and 2 more topics")])
def test_topics_that_are_not_listed(more: int, text: str) -> None:
    assert ranges([(f"{number:02}", 0) for number in range(MAX_TOPICS + more)]).endswith(text)


@pytest.mark.parametrize(("more", "text"), [(1, "and 1 more partition,"), (2, "and 2 more partitions,")])
def test_unassigned_partitions_that_are_not_listed(more: int, text: str) -> None:
    lagging = [Mock(topic="orders", partition=index, lag=1) for index in range(group_diagnosis.MAX_LISTED + more)]
    (diagnosis,) = group_diagnosis._not_reading(Mock(members=[Mock(assignment=())]), lagging)
    assert text in diagnosis.text


@pytest.mark.parametrize(("nodes", "text"), [([1], "broker 1"), ([1, 2], "brokers 1, 2")])
async def test_brokers_on_which_a_fault_was_added(nodes: list[int], text: str) -> None:
    visit: Any = Mock(form=Form({"broker": faults.ALL}))
    visit.controls.ask_each = AsyncMock(return_value=Mock(answers=dict.fromkeys(nodes), failures={}))
    with patch.object(faults, "_nodes"), patch.object(faults, "_fault_arguments", return_value={}):
        await faults.add(visit)
    visit.redirect.assert_called_once_with("/faults", f"Fault added on {text}.")


@pytest.mark.parametrize(
    ("count", "deleted", "losing", "behind"),
    [
        (1, "1 record will", "This group will lose its committed", "This group has not consumed"),
        (2, "2 records will", "These groups will lose their committed", "These groups have not consumed"),
    ],
)
async def test_delete_and_purge_confirmations(
    console_client: ConsoleClient, kafka: Kafka, count: int, deleted: str, losing: str, behind: str
) -> None:
    name = kafka.topic()
    kafka.produce(name, *["a"] * count)
    for _ in range(count):
        commit(kafka.bootstrap_servers, unique_name("group"), name, 0)
    page = await console_client.until(
        f"/topics/{name}/delete", lambda page: f"{count} record" in page.main and page.main.count("group-") == count
    )
    assert deleted in page.main
    assert losing in page.main
    page = await console_client.until(f"/topics/{name}/purge", lambda page: page.main.count("group-") == count)
    assert behind in page.main


async def test_one_topic_that_the_group_delete_page_does_not_list(console_client: ConsoleClient, kafka: Kafka) -> None:
    group = unique_name("group")
    for _ in range(11):
        commit(kafka.bootstrap_servers, group, kafka.topic(), 0)
    assert "and 1 more topic." in (await console_client.get(f"/groups/delete?id={group}")).main


@pytest.mark.parametrize(
    ("attribute", "text"),
    [("leaderless", "1 partition without a leader"), ("under_replicated", "1 partition under-replicated")],
)
async def test_one_unhealthy_partition_in_the_header(console_client: ConsoleClient, attribute: str, text: str) -> None:
    with patch.object(Overview, attribute, PropertyMock(return_value=1), create=True):
        assert text in (await console_client.until("/topics", lambda page: "updated" in page.text)).text
