"""Tests Apache Kafka's ShareGroupCommand and ConsoleShareConsumer against Blumfeld.

Set $SHARES_OF to the address of another cluster, such as Apache Kafka, to run the tests against it.
"""

from __future__ import annotations

import json
import os
from collections import Counter
from collections.abc import Iterator

import pytest

from blumfeld.testing import Cluster, Kafka, unique_name
from tests.interop.clients.interface import TIMEOUT_S
from tests.interop.clients.shares import Java, set_group_config, take
from tests.interop.java_tools import JavaTools

pytestmark = pytest.mark.java

COMMAND = "org.apache.kafka.tools.consumer.group.ShareGroupCommand"
CONSUMER = "org.apache.kafka.tools.consumer.ConsoleShareConsumer"
READER = "org.apache.kafka.tools.consumer.ConsoleConsumer"
FORMATTER = "org.apache.kafka.tools.consumer.ShareGroupMessageFormatter"


@pytest.fixture(scope="module")
def kafka() -> Iterator[Kafka]:
    if others := os.environ.get("SHARES_OF"):
        with Kafka(others, timeout_s=TIMEOUT_S) as found:
            yield found
        return
    with Cluster(profile="none", timeout_s=TIMEOUT_S) as cluster:
        yield cluster.kafka


@pytest.fixture(scope="module")
def tools() -> Iterator[JavaTools]:
    found = JavaTools()
    yield found
    found.close()


@pytest.fixture(scope="module")
def java() -> Iterator[Java]:
    found = Java()
    yield found
    found.close()


class Command:
    """A ShareGroupCommand runner. Calling it returns the output table as rows of words, without the header."""

    def __init__(self, tools: JavaTools, servers: str) -> None:
        self._tools, self._servers = tools, servers

    def output(self, *arguments: str) -> str:
        return self._tools.run(COMMAND, "--bootstrap-server", self._servers, *arguments)

    def __call__(self, *arguments: str) -> list[list[str]]:
        lines = [line.split() for line in self.output(*arguments).splitlines() if line.strip()]
        return lines[1:]


@pytest.fixture
def command(tools: JavaTools, kafka: Kafka) -> Command:
    return Command(tools, kafka.bootstrap_servers)


def test_share_group_command_lists_describes_resets_and_deletes(command: Command, kafka: Kafka, java: Java) -> None:
    topic, group, servers = (
        kafka.topic(unique_name("topic"), partitions=1),
        unique_name("group"),
        kafka.bootstrap_servers,
    )
    set_group_config(servers, group, share_auto_offset_reset="earliest")
    kafka.produce(topic, *[b"%d" % n for n in range(20)])
    member = java.member(servers, group, topic, share_acknowledgement_mode="explicit")
    values = [record.value for record in take(member, 20)]
    member.acknowledge("ACCEPT", *values[:15])
    member.acknowledge("RELEASE", *values[15:])
    assert member.commit() == {}

    assert group in command.output("--list").split()
    assert [group, "Stable"] in command("--list", "--state")
    [[_, name, partition, _, lag]] = command("--describe", "--group", group)
    assert (name, partition, lag) == (topic, "0", "5")
    [[_, _, host, _, count, assignment]] = command("--describe", "--group", group, "--members")
    assert (host, count, assignment) == ("/127.0.0.1", "1", f"{topic}:0")
    assert command("--describe", "--group", group, "--state")[0][-2:] == ["Stable", "1"]
    assert "The group still has members" in command.output("--delete-offsets", "--group", group, "--topic", topic)
    assert "is not EMPTY" in command.output("--delete", "--group", group)
    member.close()

    assert command("--describe", "--group", group, "--state")[0][-2:] == ["Empty", "0"]
    for where, offset in (("--to-latest", "20"), ("--to-earliest", "0")):
        reset = command("--reset-offsets", "--group", group, "--topic", topic, where, "--execute")
        assert reset == [[group, topic, "0", offset]]
        assert command("--describe", "--group", group) == [[group, topic, "0", offset, str(20 - int(offset))]]
    assert command("--delete-offsets", "--group", group, "--topic", topic) == [[topic, "Successful"]]
    assert "no offset information" in command.output("--describe", "--group", group)
    assert "was successful" in command.output("--delete", "--group", group)
    assert group not in command.output("--list").split()


def test_console_share_consumer_receives_every_record_once(tools: JavaTools, kafka: Kafka) -> None:
    topic, group, servers = kafka.topic(unique_name("topic")), unique_name("group"), kafka.bootstrap_servers
    set_group_config(servers, group, share_auto_offset_reset="earliest")
    kafka.produce(topic, *[b"%d" % n for n in range(50)])
    arguments = ("--bootstrap-server", servers, "--topic", topic, "--group", group, "--timeout-ms", "5000")
    until_all = (*arguments[:-1], str(int(TIMEOUT_S * 1000)), "--max-messages", "50")
    assert sorted(map(int, tools.run(CONSUMER, *until_all).split())) == list(range(50))
    assert tools.run(CONSUMER, *arguments).split() == []


@pytest.mark.full
def test_console_share_consumer_releases_and_rejects_records(tools: JavaTools, kafka: Kafka) -> None:
    servers, topic = kafka.bootstrap_servers, kafka.topic(unique_name("topic"), partitions=1)
    kafka.produce(topic, b"1", b"2", b"3")
    for option, deliveries in (("--release", 5), ("--reject", 1)):
        group = unique_name("group")
        set_group_config(servers, group, share_auto_offset_reset="earliest")
        arguments = ("--bootstrap-server", servers, "--topic", topic, "--group", group)
        # A new group gets its partitions with its second heartbeat, after 5 s, so the first run counts records.
        until_all = ("--timeout-ms", str(int(TIMEOUT_S * 1000)), "--max-messages", str(3 * deliveries))
        assert Counter(tools.run(CONSUMER, *arguments, *until_all, option).split()) == dict.fromkeys("123", deliveries)
        assert tools.run(CONSUMER, *arguments, "--timeout-ms", "5000").split() == [], "all records should be archived"


def test_apache_kafka_formatter_decodes_share_group_records(tools: JavaTools, kafka: Kafka) -> None:
    servers, group = kafka.bootstrap_servers, unique_name("group")
    topic = kafka.topic(unique_name("topic"), partitions=1)
    set_group_config(servers, group, share_auto_offset_reset="earliest")
    kafka.produce(topic, b"1")
    tools.run(CONSUMER, "--bootstrap-server", servers, "--topic", topic, "--group", group, "--max-messages", "1")
    reading = ("--bootstrap-server", servers, "--topic", "__consumer_offsets", "--from-beginning")
    output = tools.run(READER, *reading, "--timeout-ms", "5000", "--formatter", FORMATTER)
    shown = json.loads(f"[{output.replace('}{', '},{')}]")
    types = {record["key"]["type"] for record in shown if record["key"]["data"]["groupId"] == group}
    assert types == {10, 11, 12, 13, 14, 15}


def test_describing_an_unknown_group_reports_not_found(command: Command) -> None:
    assert "not found" in command.output("--describe", "--group", unique_name("nobody"))
