"""Tests that `blumfeld doctor` reports unusable dead letter queues, and that its advice repairs them."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from blumfeld.testing import Cluster, Kafka, Message, unique_name
from tests.cli.operations import run_suggestion
from tests.cli.shell import Shell, blumfeld
from tests.helpers.share_queues import ENABLED, handle, origin, queue_group, share_member
from tests.helpers.waiting import wait_until

pytestmark = pytest.mark.slow
COMPACTED = {**ENABLED, "cleanup.policy": "compact"}


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster() as cluster:
        yield cluster


def findings(kafka: Kafka) -> list[dict[str, str]]:
    done = blumfeld("doctor", kafka.bootstrap_servers, "--json")
    found = [row for row in json.loads(done.stdout) if row["check"] == "dead-letter-queue"]
    assert (done.returncode, done.stderr) == (any(row["status"] == "problem" for row in found), "")
    return found


def follow_advice(kafka: Kafka, *causes: str, status: str = "problem") -> list[dict[str, str]]:
    found = findings(kafka)
    for row, cause in zip(found, causes, strict=True):
        assert cause in row["found"]
        assert row["status"] == status
        run_suggestion(row)
    assert findings(kafka) == []
    return found


def assert_queue_works(kafka: Kafka, group: str, queue: str) -> None:
    topic = kafka.topic(partitions=1)
    kafka.produce(topic, "bad")
    with closing(share_member(kafka, group, topic)) as member:
        handle(member, bad="REJECT")
    wait_until(lambda: queue in kafka.topics(), "the queue exists")
    wait_until(lambda: (topic, "0", "0", group) in [origin(letter)[:4] for letter in kafka.consume(queue)])


@pytest.mark.parametrize(
    ("name", "config", "causes", "queue"),
    [
        ("dlq.missing", None, ["does not exist"], "dlq.missing"),
        ("dlq.off", {"cleanup.policy": "compact"}, ["is not enabled", "is compacted"], "dlq.off"),
        ("dlq.small", {**ENABLED, "max.message.bytes": "100"}, ["max.message.bytes"], "dlq.small"),
        ("failed", ENABLED, ["does not start with 'dlq.'", "does not exist"], "dlq.failed"),
        ("dlq.a \x1b", None, ["'dlq.a \\x1b' contains", "does not exist"], "dlq.a--"),
    ],
)
def test_advice_repairs_the_queue(cluster: Cluster, name, config, causes, queue) -> None:
    kafka = cluster.kafka
    if config is not None:
        kafka.topic(name, config=config)
    group = queue_group(kafka, name, copy=False)
    assert group in follow_advice(kafka, *causes)[0]["found"]
    assert_queue_works(kafka, group, queue)


def test_groups_that_share_a_queue_get_one_command(cluster: Cluster) -> None:
    groups = [queue_group(cluster.kafka, "dlq.shared") for _ in range(2)]
    [row] = follow_advice(cluster.kafka, "does not exist")
    assert all(group in row["found"] for group in groups)


def test_compacted_queue_loses_only_the_record_without_a_key(cluster: Cluster) -> None:
    kafka = cluster.kafka
    topic, queue = kafka.topic(partitions=1), kafka.topic(unique_name("dlq."), partitions=1, config=COMPACTED)
    group, values = queue_group(kafka, queue), [str(number) for number in range(100)]
    kafka.produce_messages(topic, [Message(value, key=None if value == "40" else value) for value in values])
    with closing(share_member(kafka, group, topic)) as member:
        handle(member, **dict.fromkeys(values, "REJECT"))
    assert [letter.value.decode() for letter in kafka.consume(queue, count=99)] == values[:40] + values[41:]
    wait_until(lambda: f"archives 1 record(s) of {topic}-0, from offset 40 to 40" in cluster.logs)
    assert "without a key. `blumfeld doctor` shows" in cluster.logs

    follow_advice(kafka, "refuses records without a key", status="warning")
    assert_queue_works(kafka, group, queue)


def test_advice_upgrades_an_old_cluster_that_creates_its_queues(tmp_path: Path) -> None:
    assert blumfeld("format", "--data", str(tmp_path), "--release-version", "4.3").returncode == 0
    with Cluster(data=tmp_path, config={"errors.deadletterqueue.auto.create.topics.enable": True}) as cluster:
        group = queue_group(cluster.kafka, "dlq.new")
        follow_advice(cluster.kafka, "share.version is below 2")
        assert_queue_works(cluster.kafka, group, "dlq.new")


def test_queue_that_the_client_may_not_describe_is_unknown(tmp_path: Path) -> None:
    rules = [f"alice --operation {each}" for each in ("all --cluster", "AlterConfigs --group *")]
    with Cluster(seed={"users": {"alice": "secret"}, "acls": rules}) as cluster:
        settings = tmp_path / "client.properties"
        settings.write_text("".join(f"{name}={value}\n" for name, value in cluster.clients.java.items()))
        shell, access = Shell(cluster), ("--command-config", str(settings))
        shell("config", "--group", "g", "--set", "errors.deadletterqueue.topic.name=dlq.hidden", *access)
        [line] = [line for line in shell("doctor", *access).splitlines() if "dead letter" in line]
        assert line.startswith("UNKNOWN")
        assert "group(s) 'g': could not check" in line
