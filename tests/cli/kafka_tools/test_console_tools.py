"""Tests the console tools and `kafka-get-offsets`, mainly against the recorded results of Apache Kafka's own."""

from __future__ import annotations

import re
import subprocess
import sys

import pytest

from blumfeld.cli.container import install
from blumfeld.cli.kafka_tools import run_tool
from tests.cli.console_cases import CASES, observe
from tests.cli.shell import TIMEOUT_S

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


@pytest.mark.slow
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


@pytest.mark.parametrize("setting", ["partitioner.class=com.example.Mine", "partitioner.ignore.keys=true"])
def test_the_producer_refuses_another_partitioner_in_the_client_file(kafka, run, tmp_path, setting):
    topic, path = kafka.topic(), tmp_path / "client.properties"
    path.write_text(f"bootstrap.servers={kafka.bootstrap_servers}\n{setting}\n")
    assert run("kafka-console-producer", ["--producer.config", str(path), "--topic", topic], b"a\n") == (1, "")
    assert setting in run.errors
    assert kafka.consume(topic) == []
