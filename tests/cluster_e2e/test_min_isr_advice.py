"""The log, the commands and the console explain a topic that min.insync.replicas stalls, and their fixes work."""

import asyncio
import json
import re
import shlex

import pytest
from click.testing import CliRunner

from blumfeld.cli.kafka_tools import run_tool
from blumfeld.cli.main import cli
from blumfeld.testing import Cluster
from tests.console.console_client import ConsoleClient

ORIGIN = "min.insync.replicas=2 comes from the cluster-wide default, which matches the static config (profile durable)"

pytestmark = pytest.mark.slow


@pytest.fixture
def cluster():
    with Cluster(brokers=3, profile="durable", config={"default.replication.factor": 2}) as started:
        yield started


def blumfeld(line, exit_code=0):
    result = CliRunner().invoke(cli, shlex.split(line))
    assert result.exit_code == exit_code, result.output
    return result


def run_fix(advice):
    assert ORIGIN in advice
    blumfeld(re.findall(r"`blumfeld (.+)`", advice)[0])


def logged(cluster, text):
    cluster.kafka.wait_until(lambda: text in cluster.logs)
    (line,) = [line for line in cluster.logs.splitlines() if text in line]
    return line


async def topic_page(servers, topic, **new_topic):
    async with ConsoleClient(servers) as console_client:
        if new_topic:
            return await console_client.send(await console_client.get("/new-topic"), "Create", name=topic, **new_topic)
        return await console_client.get(f"/topics/{topic}")


def test_every_way_to_create_a_topic_warns_only_without_a_spare_replica(cluster, capsys):
    servers = cluster.bootstrap_servers
    for options in ("fine1 -r 1", "fine3 -r 3", "fine2 -r 2 --config min.insync.replicas=1"):
        assert blumfeld(f"topics create {options} -b {servers}").stderr == ""
    assert "min.insync.replicas" not in asyncio.run(topic_page(servers, "fine", replicas="3")).main

    run_fix(blumfeld(f"topics create command -p 6 --json -b {servers}").stderr)
    assert run_tool("kafka-topics", ["--create", "--topic", "tool", "--bootstrap-server", servers]) == 0
    run_fix(capsys.readouterr().err)
    assert ORIGIN in asyncio.run(topic_page(servers, "console", replicas="2")).main
    cluster.kafka.produce("automatic", b"a")
    for topic in ("command", "tool", "console", "automatic"):
        assert ORIGIN in logged(cluster, f"Topic {topic} has 2 replicas")
    assert "Topic fine" not in cluster.logs


def test_each_printed_fix_ends_the_stall(cluster):
    kafka, servers = cluster.kafka, f"127.0.0.1:{cluster.brokers[1].port}"
    topics = ("console", "doctor", "log")
    blumfeld(f"topics create {' '.join(topics)} -p 3 -b {servers}")
    blumfeld(f"topics create fine -r 3 -b {servers}")
    cluster.brokers[3].stop()
    kafka.wait_until(lambda: all(3 not in kafka.isr(topic, index) for topic in topics for index in range(3)))

    findings = json.loads(blumfeld(f"doctor {servers} --timeout 1 --json", exit_code=1).stdout)
    stalls = [f"{row['found']} {row['cure']}" for row in findings if row["check"] == "under-min-isr-partitions"]
    assert [re.findall(r"Partition (\w+)-", text)[0] for text in stalls] == list(topics)
    run_fix(stalls[1])
    run_fix(re.findall(r"Partition log-\d has 1 of 2 .*", cluster.logs)[0])
    notice = asyncio.run(topic_page(servers, "console")).soup.select_one("#min-isr")
    assert "bring broker 3 back in sync" in notice.p.text
    run_fix(f"{notice.p.text} `{notice.code.text}`")

    for topic in topics:
        for index in range(3):
            kafka.produce(topic, b"a", partition=index)
        assert len(kafka.consume(topic)) == 3
    assert "Partition fine" not in cluster.logs
