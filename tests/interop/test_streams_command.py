"""Tests the streams group commands of Apache Kafka and Blumfeld with a Kafka Streams application.

Set $STREAMS_OF to the address of another cluster, such as Apache Kafka, to run the tests against it.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from blumfeld.testing import Cluster, Kafka, unique_name
from tests.cli.shell import Shell
from tests.interop.clients.interface import TIMEOUT_S
from tests.interop.java_tools import JavaTools
from tests.interop.word_count import WordCount

pytestmark = pytest.mark.java

COMMAND = "org.apache.kafka.tools.streams.StreamsGroupCommand"


@pytest.fixture(scope="module")
def kafka() -> Iterator[Kafka]:
    if others := os.environ.get("STREAMS_OF"):
        with Kafka(others, timeout_s=TIMEOUT_S) as found:
            yield found
        return
    with Cluster(profile="test", timeout_s=TIMEOUT_S) as cluster:
        yield cluster.kafka


@pytest.fixture(scope="module")
def tools() -> Iterator[JavaTools]:
    found = JavaTools()
    yield found
    found.close()


def test_commands_describe_reset_and_delete_a_streams_group(tools: JavaTools, kafka: Kafka, tmp_path: Path) -> None:
    app = WordCount(kafka, unique_name("words"), tmp_path, "streams")
    kafka.topic(app.source, partitions=2)
    kafka.topic(app.target, partitions=2)
    kafka.produce(app.source, b"one two", partition=0)
    kafka.produce(app.source, b"two three", partition=1)

    def command(*arguments: str) -> str:
        return tools.run(COMMAND, "--bootstrap-server", kafka.bootstrap_servers, *arguments)

    def described(*arguments: str) -> list[list[str]]:
        """Return the rows of the describe output, without the group column."""
        lines = command("--describe", "--group", app.name, "--verbose", *arguments).splitlines()
        return sorted(line.split()[1:] for line in lines if line.startswith(app.name))

    def is_done() -> bool:
        read = {(app.source, 0), (app.source, 1)}
        return len(kafka.consume(app.target, read_committed=True)) >= 3 and read <= kafka.committed(app.name).keys()

    def is_stable() -> bool:
        return (app.name, "Stable", 2) in [(row["group"], row["state"], row["members"]) for row in shell.json("groups")]

    shell = Shell(kafka)
    with app.running():
        kafka.wait_until(is_done, "the application has counted and committed", TIMEOUT_S)
        # One thread can process all records before the other has joined or received its tasks.
        kafka.wait_until(is_stable, "the group is stable with both threads", TIMEOUT_S)
        assert app.name in command("--list").split()
        assert [app.name, "Stable"] in [line.split() for line in command("--list", "--state").splitlines()]
        [[*_, state, epoch, target_epoch, members]] = described("--state")
        assert (state, epoch, members) == ("Stable", target_epoch, "2")
        tasks = [row[row.index("ACTIVE:") + 1 : row.index("TARGET-ACTIVE:")] for row in described("--members")]
        assert sorted(tasks) == [["0:[0];", "1:[0];"], ["0:[1];", "1:[1];"]]
        assert [row[2:] for row in described("--offsets") if row[0] == app.source] == [["1", "0", "1", "0"]] * 2
        rows = {(row["topic"], row["partition"]): row for row in shell.json("groups", app.name)}
        assert len(rows) == 4
        assert (rows[app.source, 1]["task"], rows[app.source, 1]["lag"]) == ("0_1", 0)
        assert rows[app.source, 1]["thread"].startswith(f"{app.name}-")
        listed = next(row for row in shell.json("groups") if row["group"] == app.name)
        assert (listed["state"], listed["kind"], listed["members"]) == ("Stable", "streams", 2)
        assert "is not EMPTY" in command("--delete", "--group", app.name)
        assert "members and must be inactive" in shell.fails("groups", app.name, "--reset", "--to-earliest")
    kafka.wait_until(lambda: not kafka.members(app.name), "the group is empty", TIMEOUT_S)
    command("--reset-offsets", "--group", app.name, "--input-topic", app.source, "--to-earliest", "--execute")
    assert kafka.committed(app.name)[app.source, 0] == 0
    assert {row["topic"] for row in shell.json("groups", app.name, "--reset", "--to-latest")} == {app.source}
    internal = {topic for topic in kafka.topics() if topic.endswith(("-changelog", "-repartition"))}
    assert len(internal) == 2
    shell("groups", app.name, "--reset", "--to-latest", "--execute", "--delete-internal-topics")
    assert kafka.committed(app.name)[app.source, 0] == 1
    assert not internal & set(kafka.topics())
    command("--delete-offsets", "--group", app.name, "--input-topic", app.source)
    assert (app.source, 0) not in kafka.committed(app.name)
    command("--delete", "--group", app.name)
    assert app.name not in command("--list").split()


def test_streams_resetter_resets_offsets_and_deletes_internal_topics(tools: JavaTools, kafka: Kafka) -> None:
    name, source = unique_name("application"), kafka.topic(unique_name("lines"))
    changelog = kafka.topic(f"{name}-counts-changelog")
    kafka.produce(source, b"one", b"two")
    tools.run(
        "StreamsResetter",
        *("--bootstrap-server", kafka.bootstrap_servers, "--application-id", name, "--input-topics", source, "--force"),
    )
    assert changelog not in kafka.topics()
    assert kafka.committed(name) == {(source, 0): 0}
