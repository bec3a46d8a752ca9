"""Tests the text and `--json` output of the commands against a real broker."""

from __future__ import annotations

import json
import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from blumfeld.cli.main import cli
from blumfeld.config.options import BROKER_OPTIONS
from blumfeld.testing import Cluster, Kafka
from blumfeld.testing.kafka import unique_name
from tests.cli.shell import TIMEOUT_S, Shell, blumfeld, commit, in_terminal
from tests.helpers.share_queues import reject_one
from tests.helpers.waiting import wait_until
from tests.interop.clients.shares import Confluent, set_group_config, take


def test_topics_are_created_listed_described_and_deleted(shell: Shell) -> None:
    name = unique_name("cli")
    assert shell("topics", "create", name, "-p", "3", "-c", "retention.ms=1000") == f"Created topic {name}\n"
    assert f"{name}\t3\t1" in shell("topics").splitlines()
    assert {"topic": name, "partitions": 3, "replicas": 1} in shell.json("topics")
    text = shell("describe", name)
    assert "retention.ms=1000" in text
    assert "partition\tleader\tepoch\treplicas\tisr" in text
    described = shell.json("describe", name)
    assert described["configs"] == {"retention.ms": "1000"}
    assert [p["partition"] for p in described["partitions"]] == [0, 1, 2]
    assert described["partitions"][0]["isr"] == [1]
    assert shell("topics", "delete", name) == f"Deleted topic {name}\n"
    assert name not in shell("topics")


def test_lines_are_produced_and_consumed(shell: Shell) -> None:
    name = unique_name("cli")
    shell("produce", name, "--key-separator", ":", stdin="a:1\nb:2\nplain\n")
    assert sorted(shell("consume", name, "--from-start").splitlines()) == ["a\t1", "b\t2", "plain"]


@pytest.mark.parametrize("acks", ["0", "1", "all"])
def test_values_are_produced_once_with_every_acks_setting(shell: Shell, acks: str) -> None:
    name = unique_name("cli")
    shell("produce", name, "a", "b", "--acks", acks)
    assert shell("consume", name, "--from-start") == "a\nb\n"


def test_keys_and_headers_appear_in_text_format_and_json_output(shell: Shell) -> None:
    name = unique_name("cli")
    shell("produce", name, "hello", "-k", "k", "-H", "trace=x", "--codec", "zstd")
    assert shell("consume", name, "--from-start", "--headers") == "trace=x\tk\thello\n"
    assert shell("consume", name, "--from-start", "--format", "{partition}/{offset} {value}") == "0/0 hello\n"
    record = json.loads(shell("consume", name, "--from-start", "--json"))
    assert (record["key"], record["value"], record["headers"]) == ("k", "hello", {"trace": "x"})


def test_consume_honors_offset_and_count(shell: Shell) -> None:
    name = unique_name("cli")
    shell("produce", name, *[str(n) for n in range(10)])
    assert shell("consume", name, "--offset", "7") == "7\n8\n9\n"
    assert shell("consume", name, "--from-start", "-n", "2") == "0\n1\n"


def test_consume_follow_prints_new_records(shell: Shell, kafka: Kafka) -> None:
    topic = kafka.topic()
    with subprocess.Popen(
        [sys.executable, "-m", "blumfeld", "consume", topic, "-b", shell.servers, "--from-start", "--follow"],
        stdout=subprocess.PIPE,
        text=True,
        env={**os.environ, "PYTHONUNBUFFERED": "1"},
    ) as following:
        assert following.stdout is not None
        for value in (b"one", b"two"):
            kafka.produce(topic, value)
            assert following.stdout.readline() == f"{value.decode()}\n"
        following.send_signal(signal.SIGINT)
        assert following.wait(TIMEOUT_S) == 0


@pytest.mark.slow
def test_consume_follow_resumes_after_broker_restart(tmp_path: Path) -> None:
    with Cluster(data=tmp_path / "data") as cluster:
        topic = cluster.kafka.topic()
        with subprocess.Popen(
            [sys.executable, "-m", "blumfeld", "consume", topic, "-b", cluster.bootstrap_servers, "--from-start", "-f"],
            stdout=subprocess.PIPE,
            text=True,
            env={**os.environ, "PYTHONUNBUFFERED": "1"},
        ) as following:
            assert following.stdout is not None
            cluster.kafka.produce(topic, b"before")
            assert following.stdout.readline() == "before\n"
            cluster.broker.kill()
            cluster.broker.restart()
            cluster.kafka.produce(topic, b"after")
            assert following.stdout.readline() == "after\n"
            following.send_signal(signal.SIGINT)
            assert following.wait(TIMEOUT_S) == 0


@pytest.mark.slow
def test_produce_streams_lines_with_arbitrary_bytes(shell: Shell, kafka: Kafka) -> None:
    topic = kafka.topic()
    with subprocess.Popen(
        [sys.executable, "-m", "blumfeld", "produce", topic, "-b", shell.servers],
        stdin=subprocess.PIPE,
        stderr=subprocess.PIPE,
    ) as producing:
        assert producing.stdin is not None
        assert producing.stderr is not None
        producing.stdin.write(b"\xff\xfe\n")
        producing.stdin.flush()
        kafka.wait_until(lambda: kafka.offsets(topic)[0] == 1, "the first line is produced")
        producing.stdin.write(b"two\r\n\nlast")
        producing.stdin.close()
        assert producing.stderr.read() == f"Produced 4 records to {topic}\n".encode()
        assert producing.wait(TIMEOUT_S) == 0
    assert [record.value for record in kafka.consume(topic)] == [b"\xff\xfe", b"two", b"", b"last"]


def test_large_input_is_split_into_batches_within_the_size_limit(shell: Shell, kafka: Kafka, tmp_path: Path) -> None:
    topic = kafka.topic()
    (tmp_path / "lines").write_bytes(b"x" * 3000 + b"\n" + b"y\n" * 20_000 + (b"z" * 10_000 + b"\n") * 200)
    with open(tmp_path / "lines", "rb") as lines:
        done = subprocess.run(
            [sys.executable, "-m", "blumfeld", "produce", topic, "-b", shell.servers],
            stdin=lines,
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
            check=True,
        )
    assert done.stderr == f"Produced 20201 records to {topic}\n"
    assert kafka.offsets(topic) == {0: 20_201}


def test_groups_lists_groups_and_shows_lag(shell: Shell, kafka: Kafka) -> None:
    topic, group = kafka.topic(), unique_name("group")
    kafka.produce(topic, b"1", b"2", b"3", partition=0)
    commit(shell.servers, group, topic, 1)
    assert any(line.split("\t")[:2] == [group, "Empty"] for line in shell("groups").splitlines())
    assert {"group": group, "state": "Empty"}.items() <= next(
        row.items() for row in shell.json("groups") if row["group"] == group
    )
    assert shell("groups", group) == f"topic\tpartition\tcommitted\tend\tlag\n{topic}\t0\t1\t3\t2\n"
    assert shell.json("groups", group) == [{"topic": topic, "partition": 0, "committed": 1, "end": 3, "lag": 2}]


def test_groups_shows_lag_and_in_flight_records_of_a_share_group(shell: Shell, kafka: Kafka) -> None:
    topic, group = kafka.topic(), unique_name("sharers")
    set_group_config(shell.servers, group, share_auto_offset_reset="earliest")
    kafka.produce(topic, b"one", b"two", b"three", partition=0)
    clients = Confluent()
    member = clients.member(shell.servers, group, topic, share_acknowledgement_mode="explicit")
    assert len(take(member, 3)) == 3
    member.acknowledge("ACCEPT", "one")
    member.acknowledge("RELEASE", "two", "three")
    assert member.commit() == {}
    assert len(take(member, 2)) == 2
    [found] = [row for row in shell.json("groups") if row["group"] == group]
    assert found == {"group": group, "state": "Stable", "protocol": "share", "kind": "share", "members": 1, "lag": 2}
    [shown] = shell.json("groups", group)
    assert (shown["topic"], shown["lag"], shown["delivering"]) == (topic, 2, 2)
    clients.close()


@pytest.mark.slow
def test_groups_lists_the_dead_letters_of_a_share_group(shell: Shell, kafka: Kafka, request) -> None:
    topic, group, queue = reject_one(kafka, request)
    kafka.produce(queue, "not a dead letter")
    source = {"topic": topic, "partition": 0, "offset": 1, "deliveries": 1, "cause": "rejected"}
    assert shell.json("groups", group, "--dead-letters") == [
        {**source, "queue": queue, "queue_partition": 0, "queue_offset": 0}
    ]
    with in_terminal("groups", group, bootstrap=shell.servers) as terminal:
        assert terminal.wait() == 0
        assert f"dead letter queue: {queue!r}" in terminal.text
    assert "has no dead letter queue" in shell.fails("groups", unique_name("other"), "--dead-letters")


def test_config_lists_every_property_and_shows_sources(shell: Shell) -> None:
    listed = shell("config", "--list")
    assert listed.startswith("name\ttype\tdefault\tmeaning\n")
    assert "log.segment.bytes\tint\t1073741824" in listed
    assert {row["name"] for row in shell.json("config", "--list")} == set(BROKER_OPTIONS)
    assert "num.partitions\t7\t--set\n" in shell("config", "--set", "num.partitions=7")
    assert "  Effective value: 2 (environment)" in blumfeld("config", "num.partitions", KAFKA_NUM_PARTITIONS="2").stdout
    (shown,) = shell.json("config", "log.segment.bytes", "--set", "log.segment.bytes=2000000")
    assert shown == {"name": "log.segment.bytes", "value": "2000000", "source": "--set"}


@pytest.mark.slow
def test_unreachable_cluster_error_suggests_a_fix(tmp_path: Path) -> None:
    done = blumfeld("topics", "--bootstrap", "127.0.0.1:1", XDG_STATE_HOME=str(tmp_path))
    assert done.returncode == 1
    assert done.stderr == (
        "Error: no broker could be reached: 127.0.0.1:1: connection refused\n"
        "Tried 127.0.0.1:1. Start a broker there with `blumfeld up`, and add any earlier --data and KAFKA_* "
        "variables, or choose another address with --bootstrap.\n"
    )
    assert "expected host:port" in blumfeld("topics", "-b", "nonsense:port").stderr


def test_deleting_several_topics_reports_the_missing_ones(shell: Shell, kafka: Kafka) -> None:
    first, second = kafka.topic(), kafka.topic()
    done = blumfeld("topics", "delete", first, "no-such-topic", second, first, bootstrap=shell.servers)
    assert (done.returncode, done.stdout) == (1, f"Deleted topic {first}\nDeleted topic {second}\n")
    assert done.stderr.startswith("Error: topic no-such-topic: UNKNOWN_TOPIC_OR_PARTITION")
    assert not {first, second} & set(kafka.topics())


@pytest.mark.slow
@pytest.mark.parametrize("command", ["describe", "consume", "topics delete"])
def test_unknown_topic_error_suggests_similar_names(shell: Shell, kafka: Kafka, command: str) -> None:
    topic = kafka.topic()
    message = shell.fails(*command.split(), f"{topic}x")
    assert message.startswith(f"Error: topic {topic}x: UNKNOWN_TOPIC_OR_PARTITION: ")
    assert f"Did you mean {topic}" in message
    assert "Use `blumfeld topics` to list" in shell.fails(*command.split(), "1.2.3")


def test_unknown_group_error_suggests_similar_names(shell: Shell, kafka: Kafka) -> None:
    group = unique_name("group")
    commit(shell.servers, group, kafka.topic(), 0)
    assert f"Did you mean {group}" in shell.fails("groups", f"{group}x")
    assert shell.fails("groups", "?") == "Error: Group ? does not exist.\nUse `blumfeld groups` to list the groups.\n"


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        (("topicz",), "No such command 'topicz'. Did you mean topics?"),
        (("create", "t"), "No such command 'create'. Did you mean topics create?"),
        (("?",), "Use `blumfeld --help` to list the commands"),
        (("topics", "--create", "t"), "No such option '--create'. Use the command `blumfeld topics create`"),
        (("topics", "--describe", "--topic", "t"), "Use the command `blumfeld describe`"),
        (("--topics",), "Use the command `blumfeld topics`"),
        (("consume", "--topic", "t"), "No such option '--topic'. Give the topic as a positional argument"),
        (("groups", "--group", "g"), "Give the group as a positional argument"),
        (("consume", "t", "-o", "beginning"), "No such option '-o'. Start with --from-start"),
        (("topics", "create", "t", "3"), "Use --partitions 3"),
        (("produce", "t", "-K:"), "No such option '-K'. Use --key-separator"),
        (("groups", "delete", "billing"), "Use `blumfeld groups billing --delete`"),
        (("groups", "billing", "audit", "--delete"), "unexpected extra arguments (audit)"),
        (("topics", "--nothing"), "No such option '--nothing'"),
        (
            ("up", "server.properties"),
            "Unexpected argument: server.properties. To use a properties file, give --config FILE",
        ),
        (("topics", "t"), "`blumfeld describe TOPIC` to show one topic"),
        (("acls", "alice"), "no subcommand 'alice'. Choose from list, add, remove, or use `blumfeld acls list NAME`"),
        (("acls",), "or start a new cluster with `blumfeld up --acl`"),
        (("consume", "t", "--format", "{nope}"), "'nope'. The available fields are {topic} {partition}"),
        (("consume", "t", "--format", "{"), "is not a valid format"),
        (("consume", "t", "--format", "{0}"), "is not a valid format"),
        (("consume", "t", "--count", "0"), "0 is not in the range"),
        (("produce", "t", "v", "-H", "trace"), "'trace' is not in the form NAME=VALUE"),
        (("topics", "create", "t", "-c", "retention.ms"), "'retention.ms' is not in the form NAME=VALUE"),
        (("topics", "create", "t", "-c", "retention.ms=soon"), "Invalid value soon for configuration retention.ms"),
        (("topics", "create", "bad/name"), "INVALID_TOPIC_EXCEPTION"),
        (("produce", "plain", "v", "-p", "7"), "topic plain has no partition 7: it has only partition 0"),
        (("consume", "plain", "-p", "7"), "topic plain has no partition 7: it has only partition 0"),
        (("consume", "plain", "-p", "7", "--offset", "0"), "topic plain has no partition 7: it has only partition 0"),
        (("config", "num.partition"), "Unknown property num.partition: did you mean num.partitions?"),
        (("config", "?"), "`blumfeld config --list` to list all"),
        (("config", "--set", "num.partitions=none"), "num.partitions: 'none' (--set) is not allowed"),
    ],
)
def test_invalid_command_line_gets_a_specific_error(shell: Shell, kafka, arguments: tuple[str, ...], said: str) -> None:
    if "plain" in arguments:
        kafka.produce("plain", "v")
    assert said in shell.fails(*arguments)


def test_missing_password_without_a_terminal_is_an_error() -> None:
    message = CliRunner(env={"BLUMFELD_PASSWORD": None}).invoke(cli, ["up", "--user", "alice"], input="").stderr
    assert "--user alice needs a password. Use --user alice:PASSWORD, or set $BLUMFELD_PASSWORD" in message


def test_an_unknown_property_is_a_warning(shell: Shell) -> None:
    done = blumfeld("config", "--set", "log.segment.byte=1", "--json")
    assert (done.returncode, json.loads(done.stdout)[0]["source"]) == (0, "profile dev")
    assert done.stderr == (
        "Warning: log.segment.byte (--set) is not a known property and has no effect; did you mean log.segment.bytes?\n"
    )


@pytest.mark.slow
def test_up_serves_until_interrupted(tmp_path: Path) -> None:
    ready = tmp_path / "ready.json"
    with subprocess.Popen(
        [sys.executable, "-m", "blumfeld", "up", "--port", "0", "--ready-file", str(ready)],
        stdout=subprocess.PIPE,
        text=True,
    ) as up:
        wait_until(ready.exists)
        found = json.loads(ready.read_text())
        assert found["brokers"][0]["pid"] == up.pid
        assert blumfeld("topics", "-b", found["bootstrap_servers"]).returncode == 0
        up.send_signal(signal.SIGINT)
        assert up.wait(TIMEOUT_S) == 0
        assert up.stdout is not None
        assert found["bootstrap_servers"] in up.stdout.read()


@pytest.mark.slow
def test_busy_port_error_names_the_process_that_uses_it() -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        done = blumfeld("up", "--port", str(port))
    assert done.returncode == 1
    assert f"Port {port} on 127.0.0.1 is in use by" in done.stderr
    assert f"(pid {os.getpid()})" in done.stderr
    assert "choose another port with --port or `listeners`" in done.stderr


def test_busy_port_error_recognizes_a_blumfeld_broker(kafka_broker: Cluster) -> None:
    done = blumfeld("up", "--port", kafka_broker.bootstrap_servers.rpartition(":")[2])
    assert f"is in use by blumfeld (pid {kafka_broker.brokers[1].pid})" in done.stderr


@pytest.mark.slow
@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("--set", "log.segment.bytes=lots"), "log.segment.bytes: 'lots' (--set) is not allowed"),
        (("--set", "log.retention.hours=0"), "log.retention.hours: '0' (--set) is not allowed; it must be at least 1"),
        (("--set", "authorizer.class.name=org.example.Guard"), "the only supported authorizer"),
        (("--node", "2"), "--node requires --data"),
        (("--set", "nonsense"), "name=value"),
        (("--brokers", "three"), "'three' is not a valid integer."),
    ],
)
def test_invalid_up_options_report_the_allowed_values(arguments: tuple[str, ...], message: str) -> None:
    done = blumfeld("up", "--port", "0", *arguments)
    assert done.returncode != 0
    assert message in done.stderr
    assert "Traceback" not in done.stderr


@pytest.mark.slow
def test_restart_on_the_same_directory_keeps_address_and_records(tmp_path: Path) -> None:
    data = tmp_path / "data"
    with Cluster(data=data) as first:
        topic = first.kafka.topic()
        first.kafka.produce(topic, b"kept")
        servers = first.bootstrap_servers
    with Cluster(data=data) as again:
        assert again.bootstrap_servers == servers
        assert [record.value for record in again.kafka.consume(topic)] == [b"kept"]
