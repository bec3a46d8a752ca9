"""Tests topic, config, cluster and group administration with each third-party client."""

from __future__ import annotations

import pytest

from blumfeld.testing import Cluster
from blumfeld.testing.kafka import unique_name
from tests.helpers.waiting import wait_until
from tests.interop.clients.interface import Client


def test_create_describe_list_and_delete_topic(client: Client) -> None:
    name = unique_name("admin")
    client.create_topic(name, 4, {"retention.ms": "12345", "cleanup.policy": "compact"})
    assert client.partition_count(name) == 4
    assert name in client.list_topics()
    config = client.topic_config(name)
    assert config["retention.ms"] == "12345"
    assert config["cleanup.policy"] == "compact"
    assert config["max.message.bytes"] == "1048588"
    client.delete_topic(name)
    wait_until(lambda: name not in client.list_topics(), "the topic is deleted")


def test_creating_an_existing_topic_fails(client: Client) -> None:
    name = unique_name("twice")
    client.create_topic(name, 1)
    with pytest.raises(Exception, match=r"(?i)exist|36"):
        client.create_topic(name, 1)


def test_describe_broker_configs(client: Client) -> None:
    config = client.broker_config(1)
    assert config["message.max.bytes"] == "1048588"
    assert config["log.cleanup.policy"] == "delete"


def test_describe_cluster(client: Client) -> None:
    assert client.broker_ids() == {1}


def test_list_and_describe_groups(client: Client, durable_broker: Cluster) -> None:
    topic, group = durable_broker.kafka.topic(), unique_name("seen")
    member = client.join(group, topic)
    wait_until(lambda: bool(member.assignment()), "the member has its assignment")
    assert group in client.groups()
    assert client.group_members(group) == 1
    member.close()
