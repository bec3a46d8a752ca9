"""Tests Java consumers with both group protocols, and Apache Kafka's consumer group commands."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from blumfeld.testing import Cluster
from blumfeld.testing.kafka import unique_name
from tests.interop.java_members import JavaMembers, shared
from tests.interop.java_tools import JavaTools

pytestmark = pytest.mark.java

GROUPS = "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand"


@pytest.fixture(scope="module")
def tools() -> Iterator[JavaTools]:
    tools = JavaTools()
    yield tools
    tools.close()


def test_group_migrates_online_between_classic_and_consumer_protocols(
    durable_broker: Cluster, tools: JavaTools
) -> None:
    topic, group = durable_broker.kafka.topic(partitions=6), unique_name("java-group")
    members = JavaMembers(durable_broker.bootstrap_servers, group)
    durable_broker.kafka.produce(topic, *[str(n) for n in range(100)])
    try:
        members.join("ada", "classic", topic)
        members.join("bob", "classic", topic)
        members.wait(shared(topic, 6), "both classic members have partitions")
        members.join("new-ada", "consumer", topic)
        members.wait(shared(topic, 6), "members of both protocols have partitions")
        servers = ("--bootstrap-server", durable_broker.bootstrap_servers)
        described = tools.run(GROUPS, *servers, "--describe", "--group", group, "--members", "--verbose")
        assert described.count("Classic") + described.count("false") >= 2, described
        members.leave("ada")
        members.leave("bob")
        members.wait(shared(topic, 6), "the consumer protocol member has all partitions")
        members.join("old", "consumer", topic)
        members.wait(shared(topic, 6), "both consumer protocol members have partitions")
        members.join("cyd", "classic", topic)
        members.wait(shared(topic, 6), "the new classic member has partitions")
        members.leave("new-ada")
        members.leave("old")
        members.wait(shared(topic, 6), "the classic member has all partitions")
        assert members.received >= 100
        assert not members.failures
    finally:
        members.close()


def test_regex_subscription_picks_up_new_topics(durable_broker: Cluster) -> None:
    prefix, group = unique_name("pattern"), unique_name("java-group")
    durable_broker.kafka.topic(f"{prefix}-a", partitions=2)
    members = JavaMembers(durable_broker.bootstrap_servers, group)
    try:
        members.join("ada", "consumer", f"/{prefix}-.*")
        members.wait(shared(f"{prefix}-a", 2), "the existing topic is assigned")
        durable_broker.kafka.topic(f"{prefix}-b", partitions=1)
        members.wait(lambda owned: f"{prefix}-b-0" in owned["ada"], "the new topic is assigned")
        assert not members.failures
    finally:
        members.close()


def test_consumer_group_command_lists_describes_resets_and_deletes(durable_broker: Cluster, tools: JavaTools) -> None:
    topic, group = durable_broker.kafka.topic(partitions=2), unique_name("java-group")
    other = durable_broker.kafka.topic()
    servers = ("--bootstrap-server", durable_broker.bootstrap_servers)
    for _ in range(3):
        durable_broker.kafka.produce(topic, "a", "b", "c", "d", partition=0)
    durable_broker.kafka.produce(other, "x")

    def run(*arguments: str) -> str:
        return tools.run(GROUPS, *servers, *arguments)

    members = JavaMembers(durable_broker.bootstrap_servers, group)
    try:
        members.join("ada", "consumer", topic)
        members.join("bob", "consumer", other)
        members.wait(
            lambda owned: len(owned.get("ada", ())) == 2 and len(owned.get("bob", ())) == 1,
            "both members have their partitions",
        )
        durable_broker.kafka.wait_until_consumed(group, topic)
        listed = run("--list", "--state", "--type")
        assert [line.split() for line in listed.splitlines() if group in line] == [[group, "Consumer", "Stable"]]
        assert group in run("--list", "--state", "Stable")
        assert group not in run("--list", "--type", "classic").split()
        assert group in tools.run("GroupsCommand", *servers, "--list", "--group-type", "consumer")
        state = run("--describe", "--group", group, "--state", "--verbose")
        assert "Stable" in state
        assert "uniform" in state
        shown = run("--describe", "--group", group, "--members", "--verbose")
        assert f"{topic}:0,1" in shown
        offsets = run("--describe", "--group", group, "--offsets")
        row = next(line.split() for line in offsets.splitlines() if line.split()[1:3] == [topic, "0"])
        assert row[:6] == [group, topic, "0", "12", "12", "0"]
        run("--delete", "--group", group)
        assert group in run("--list"), "a group with members must not be deleted"
    finally:
        members.close()
    dry = run("--reset-offsets", "--group", group, "--topic", topic, "--to-earliest", "--dry-run")
    assert topic in dry
    run("--reset-offsets", "--group", group, "--topic", f"{topic}:0", "--to-offset", "5", "--execute")
    assert durable_broker.kafka.committed(group)[topic, 0] == 5
    run("--reset-offsets", "--group", group, "--all-topics", "--shift-by", "-1", "--execute")
    assert durable_broker.kafka.committed(group)[topic, 0] == 4
    run("--delete-offsets", "--group", group, "--topic", other)
    assert not [place for place in durable_broker.kafka.committed(group) if place[0] == other]
    assert "Empty" in run("--describe", "--group", group, "--state")
    run("--delete", "--group", group)
    assert group not in run("--list")
