"""Tests the console tools and `kafka-get-offsets`, mainly against the recorded results of Apache Kafka's own."""

from __future__ import annotations

import re
import subprocess
import sys
from functools import partial

import pytest

from blumfeld.cli.container import install
from blumfeld.cli.kafka_tools import run_tool
from blumfeld.client.admin import gaps
from tests.cli.console_cases import CASES, observe
from tests.cli.shell import TIMEOUT_S

pytestmark = pytest.mark.slow

ROUND_ROBIN = "partitioner.class=org.apache.kafka.clients.producer.RoundRobinPartitioner"
DEPRECATION_WARNING = re.compile(r"^(Warning: |Option )--\S+ is deprecated.*\n", re.MULTILINE)


@pytest.fixture
def run(tmp_path, monkeypatch, capfd):
    """Run a tool in this process. Its standard error is in `run.errors`."""

    def call(tool, arguments, stdin=b""):
        (tmp_path / "stdin").write_bytes(stdin)
        with (tmp_path / "stdin").open() as file:
            monkeypatch.setattr(sys, "stdin", file)
            try:
                code = run_tool(tool, arguments)
            except SystemExit as end:
                code = end.code
        output, call.errors = capfd.readouterr()
        return code, output

    return call


@pytest.mark.parametrize("case", CASES, ids=lambda case: case["line"].replace(" --bootstrap-server $B", ""))
def test_a_line_has_kafkas_result_or_is_refused_by_name(kafka, run, case):
    # The long timeouts only gave a JVM time to start.
    result = observe(kafka, case | {"line": re.sub(r"--timeout-ms [35]000", "--timeout-ms 1000", case["line"])}, run)
    if "refused" in case:
        assert (result["code"], result["output"], case["refused"] in run.errors) == (2, "", True)
    else:
        assert result == case["kafka"] | {"output": DEPRECATION_WARNING.sub("", case["kafka"]["output"])}


@pytest.mark.parametrize(
    ("line", "name"),
    [
        ("kafka-console-producer --producer-property partitioner.class=Mine", "partitioner.class"),
        ("kafka-console-producer --line-reader Mine", "--line-reader"),
        ("kafka-console-consumer --consumer-property group.protocol=consumer", "group.protocol"),
        ("kafka-console-consumer --consumer-property auto.offset.reset=none", "auto.offset.reset"),
        ("kafka-console-consumer --isolation-level serializable", "isolation.level"),
        ("kafka-get-offsets --time noon", "--time"),
    ],
)
def test_a_setting_that_cannot_be_applied_is_named(kafka, run, line, name):
    tool, *arguments = line.split()
    code, output = run(tool, ["--bootstrap-server", kafka.bootstrap_servers, "--topic", "t", *arguments])
    assert (code != 0, output, name in run.errors) == (True, "", True)


def test_a_rejected_record_ends_the_producer_after_the_earlier_lines(kafka, run):
    topic = kafka.topic(config={"max.message.bytes": "200"})
    lines = [b"a" * 100, b"b" * 100, b"c" * 300, b"d"]
    target = ["--bootstrap-server", kafka.bootstrap_servers, "--topic", topic]
    assert run("kafka-console-producer", target, b"\n".join(lines)) == (1, "")
    assert "line number 3" in run.errors
    assert [record.value for record in kafka.consume(topic)] == lines[:2]


def test_a_group_in_the_client_file_continues_after_the_printed_records(kafka, run, tmp_path):
    topic, path = kafka.topic(), tmp_path / "client.properties"
    kafka.produce(topic, b"a", b"b", b"c")
    path.write_text(f"bootstrap.servers={kafka.bootstrap_servers}\ngroup.id={topic}\nauto.offset.reset=earliest\n")
    arguments = ["--consumer.config", str(path), "--topic", topic, "--max-messages", "1"]
    uncommitted = [*arguments, "--consumer-property", "enable.auto.commit=false"]
    outputs = [run("kafka-console-consumer", line)[1] for line in (arguments, uncommitted, arguments, arguments)]
    assert outputs == ["a\n", "b\n", "b\n", "c\n"]


def test_read_committed_skips_an_aborted_transaction(kafka, run):
    topic = kafka.topic()
    transaction = kafka.transaction()
    transaction.produce(topic, b"aborted")
    transaction.abort()
    kafka.produce(topic, b"plain")
    line = f"--bootstrap-server {kafka.bootstrap_servers} --topic {topic} --from-beginning --max-messages 1".split()
    assert run("kafka-console-consumer", line) == (0, "aborted\n")
    assert run("kafka-console-consumer", [*line, "--isolation-level", "read_committed"]) == (0, "plain\n")


def test_a_terminated_consumer_commits_and_leaves_its_group(kafka, tmp_path):
    install(str(tmp_path))
    topic = kafka.topic()
    kafka.produce(topic, b"a")
    arguments = f"--bootstrap-server {kafka.bootstrap_servers} --topic {topic} --group {topic} --from-beginning".split()
    with subprocess.Popen([tmp_path / "usr/bin/kafka-console-consumer", *arguments], stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout.readline() == b"a\n"
        finally:
            process.terminate()
        assert process.wait(TIMEOUT_S) == 143
    assert (kafka.committed(topic), kafka.members(topic)) == ({(topic, 0): 1}, [])


def test_only_long_options_may_have_one_dash(kafka, run):
    arguments = [f"-bootstrap-server={kafka.bootstrap_servers}", "-topic", "h"]
    assert run("kafka-get-offsets", arguments) == (1, "")
    assert "no partition matches" in run.errors


def test_the_consumer_names_a_timestamp_that_the_broker_set(kafka, run):
    topic = kafka.topic(config={"message.timestamp.type": "LogAppendTime"})
    kafka.produce(topic, b"a")
    (record,) = kafka.consume(topic)
    line = f"--bootstrap-server {kafka.bootstrap_servers} --topic {topic} --from-beginning --max-messages 1".split()
    output = run("kafka-console-consumer", [*line, "--property", "print.timestamp=true"])
    assert output == (0, f"LogAppendTime:{record.timestamp}\ta\n")


@pytest.mark.parametrize(
    "setting", ["partitioner.class=com.example.Mine", "partitioner.ignore.keys=true", "partitioner=random"]
)
def test_the_producer_warns_of_another_partitioner_in_the_client_file(kafka, run, tmp_path, setting):
    topic, path = kafka.topic(), tmp_path / "client.properties"
    path.write_text(f"bootstrap.servers={kafka.bootstrap_servers}\n{setting}\n")
    assert run("kafka-console-producer", ["--producer.config", str(path), "--topic", topic], b"a\n") == (0, "")
    assert f"Warning: {setting}" in run.errors
    assert [record.value for record in kafka.consume(topic)] == [b"a"]


@pytest.mark.parametrize(
    "options", ["--producer.config {}", "--producer.config {} --sync", f"--producer-property {ROUND_ROBIN}"]
)
def test_the_round_robin_partitioner_ignores_keys_and_batches(kafka, run, tmp_path, options):
    topic, path = kafka.topic(partitions=3), tmp_path / "client.properties"
    path.write_text(ROUND_ROBIN)
    line = f"--bootstrap-server {kafka.bootstrap_servers} --topic {topic} --property parse.key=true {options}"
    lines = b"".join(b"key\t%d\n" % number for number in range(7))
    assert run("kafka-console-producer", [word.format(path) for word in line.split()], lines) == (0, "")
    assert run.errors == ""
    assert {int(record.value): record.partition for record in kafka.consume(topic)} == {n: n % 3 for n in range(7)}


@pytest.mark.parametrize(("error", "is_skipped"), [("UNKNOWN_SERVER_ERROR", True), ("NOT_LEADER_OR_FOLLOWER", False)])
def test_get_offsets_skips_a_partition_only_if_a_retry_cannot_help(kafka, kafka_broker, run, error, is_skipped):
    topic = kafka.topic(partitions=2)
    with kafka_broker.fault("list_offsets", error=error, topic=topic, partition=0, times=1):
        code, output = run("kafka-get-offsets", ["--bootstrap-server", kafka.bootstrap_servers, "--topic", topic])
    assert (code, output.split()) == (0, [f"{topic}:0:0", f"{topic}:1:0"][is_skipped:])
    assert (f"Skip getting offsets for topic-partition {topic}-0 due to error: " in run.errors) == is_skipped


def test_round_robin_and_get_offsets_skip_an_offline_partition(kafka_cluster, run, monkeypatch):
    cluster = kafka_cluster(brokers=3)
    topic = cluster.kafka.topic(partitions=3, replication_factor=1)
    cluster.brokers[cluster.kafka.replicas(topic, 1)[0]].stop()
    survivor = cluster.brokers[cluster.kafka.replicas(topic, 0)[0]]
    line = ["--bootstrap-server", f"127.0.0.1:{survivor.port}", "--topic", topic]
    cluster.kafka.wait_until(lambda: "Leader: none" in run("kafka-topics", [*line, "--describe"])[1])
    assert run("kafka-console-producer", [*line, "--producer-property", ROUND_ROBIN], b"a\nb\nc\nd\n") == (0, "")
    monkeypatch.setattr(gaps, "Gaps", partial(gaps.Gaps, retry_s=0))
    assert run("kafka-get-offsets", line) == (0, f"{topic}:0:2\n{topic}:2:2\n")
    assert f"{topic}-1 due to error: listing offsets: LEADER_NOT_AVAILABLE" in run.errors
