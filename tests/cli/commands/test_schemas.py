"""Tests of `blumfeld produce` and `blumfeld consume` with a schema registry."""

from __future__ import annotations

import json
import socket
import sys
from pathlib import Path

import pytest

from blumfeld.schemas.registry_client import RegistryClient
from blumfeld.testing import Kafka
from tests.cli.shell import Shell, blumfeld
from tests.schemas.registry_fixture import registry_fixture  # noqa: F401
from tests.schemas.samples import ORDERS, SAMPLES

pytestmark = pytest.mark.slow
needs_refusal = pytest.mark.skipif(
    sys.platform != "linux", reason="macOS drops connections to a port that is bound but does not listen"
)

FIRST, SECOND = (json.dumps(order, ensure_ascii=False) for order in ORDERS)


@pytest.mark.parametrize("name", ["AVRO", *(pytest.param(n, marks=pytest.mark.full) for n in ("PROTOBUF", "JSON"))])
def test_round_trip(shell: Shell, kafka: Kafka, registry: RegistryClient, name: str):
    topic, copy, option = kafka.topic(), kafka.topic(), f"--registry={registry.url}"
    ids = SAMPLES[name].register(registry, topic)
    registry.register(f"{topic}-key", '"string"')
    shell("produce", topic, option, "--value-schema", f"{topic}-value:1", "-k", "12", FIRST)
    shell("produce", topic, option, "--schema-header", "-k", "table 4", SECOND)
    first, second = kafka.consume(topic)
    assert (first.value[:5], first.key[5:]) == (b"\0" + ids[0].to_bytes(4), b"\x0412")
    assert second.key == b"\x0etable 4"

    assert shell("consume", topic, "--from-start", option) == f"12\t{FIRST}\ntable 4\t{SECOND}\n"
    assert shell("consume", topic, "--from-start", option, "--where", ".amount > 290").count("\n") == 1
    lines = shell("consume", topic, "--from-start", option, "--json")
    fields = json.loads(lines.splitlines()[0])
    assert (fields["key"], fields["value"], fields["value_schema_id"]) == ("12", ORDERS[0], ids[0])

    fields["value"]["amount"] = 8
    shell("produce", copy, option, "--json", stdin=lines + json.dumps(fields))
    assert [record.value for record in kafka.consume(copy)][:2] == [first.value, second.value]
    assert shell("consume", copy, "--offset", "2", option) == f"12\t{FIRST.replace('7', '8')}\n"


@pytest.mark.full
def test_the_variable_affects_only_topics_with_a_subject(kafka: Kafka, registry: RegistryClient, tmp_path: Path):
    def run(*arguments: str, stdin: str | None = None):
        servers = kafka.bootstrap_servers
        return blumfeld(*arguments, stdin=stdin, bootstrap=servers, BLUMFELD_SCHEMA_REGISTRY=registry.url)

    topic, file = kafka.topic(), tmp_path / "order.proto"
    file.write_text('syntax = "proto3"; message A {} message B { int32 amount = 1; }')
    assert run("produce", topic, "plain").returncode == 0
    assert "has no subject" in run("produce", topic, "--registry", registry.url, "plain").stderr
    options = ("--value-schema", str(file), "--value-message", "B", "--on-error", "skip")
    done = run("produce", topic, *options, '{"amount": "x"}', '{"amount": 5}', "{")
    assert (done.returncode, done.stderr.count("was not sent")) == (1, 2)
    kafka.produce(topic, b"\0\x7f\0\0\0x")
    done = run("consume", topic, "--from-start")
    assert (done.returncode, done.stdout) == (0, 'plain\n{"amount": 5}\n\0\x7f\0\0\0x\n')
    assert "at offset 2 is not decoded. The registry has no schema" in done.stderr


@pytest.mark.full
def test_copying_undecoded_records_does_not_encode_them_again(shell: Shell, kafka: Kafka, registry: RegistryClient):
    topic, option = kafka.topic(), f"--registry={registry.url}"
    SAMPLES["JSON"].register(registry, topic)
    shell("produce", topic, option, "--json", stdin=json.dumps({"value": ORDERS[1]}))
    undecoded = shell("consume", topic, "--from-start", option, "--no-registry", "--json")
    shell("produce", topic, option, "--json", stdin=undecoded)
    first, second = kafka.consume(topic)
    assert first.value == second.value
    decoded = shell("consume", topic, "--from-start", option, "--json")
    other = registry.register(f"{topic}-other", "{}", "JSON")
    shell("produce", topic, option, "--json", "--value-schema", str(other), stdin=decoded)
    assert kafka.consume(topic)[-1].value == b"\0" + other.to_bytes(4) + first.value[5:]
    assert "use --registry" in blumfeld("produce", topic, "--json", stdin=decoded, bootstrap=shell.servers).stderr


def test_an_object_is_sent_as_json_to_a_topic_without_a_subject(shell: Shell, kafka: Kafka, registry: RegistryClient):
    topic, value = kafka.topic(), '{"to":"Grüße","sum":987654321098765.43}'
    shell("produce", topic, f"--registry={registry.url}", "--json", stdin=f'{{"key": [4], "value": {value}}}')
    assert [(record.key, record.value) for record in kafka.consume(topic)] == [(b"[4]", value.encode())]


@needs_refusal
def test_an_unreachable_registry_is_an_error(shell: Shell, kafka: Kafka):
    topic = kafka.topic()
    kafka.produce(topic, b"\0\0\0\0\1x")
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        option = f"--registry=http://ada:s3cret@127.0.0.1:{reserved.getsockname()[1]}"
        for error in (shell.fails("produce", topic, "x", option), shell.fails("consume", topic, "--offset=0", option)):
            assert "Cannot reach the schema registry" in error
            assert "s3cret" not in error
        assert "needs a password" in shell.fails("console", option)


def test_the_shared_variable_changes_no_data(shell: Shell, kafka: Kafka, registry: RegistryClient):
    def run(*arguments: str) -> str:
        done = blumfeld(*arguments, bootstrap=shell.servers, SCHEMA_REGISTRY_URL=registry.url)
        assert done.returncode == 0, done.stderr
        return done.stdout

    topic = kafka.topic()
    schema_id = registry.register(f"{topic}-value", '"int"')
    run("produce", topic, "1")
    run("produce", topic, "--value-schema", str(schema_id), "1")
    assert [record.value for record in kafka.consume(topic)] == [b"1", b"\0" + schema_id.to_bytes(4) + b"\2"]
    consume = ("consume", topic, "--from-start")
    assert run(*consume) == "1\n1\n"
    for output in (["--json"], ["--format", "{value}"], ["--raw", "--where", "1"]):
        assert run(*consume, *output) == shell(*consume, *output)


@needs_refusal
@pytest.mark.parametrize("scheme", ["http", pytest.param("mock", marks=pytest.mark.full)])
def test_an_unusable_shared_variable_fails_no_command(shell: Shell, kafka: Kafka, scheme: str):
    topic = kafka.topic()
    kafka.produce(topic, b"\0\0\0\0\1x")
    kafka.produce(topic, b"\0\0\0\0\2y")
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        url = f"{scheme}://127.0.0.1:{reserved.getsockname()[1]}"
        produced = blumfeld("produce", topic, "-q", "z", bootstrap=shell.servers, SCHEMA_REGISTRY_URL=url)
        consumed = blumfeld("consume", topic, "--from-start", bootstrap=shell.servers, SCHEMA_REGISTRY_URL=url)
    assert (produced.returncode, produced.stderr) == (0, "")
    assert (consumed.returncode, consumed.stdout) == (0, "\0\0\0\0\1x\n\0\0\0\0\2y\nz\n")
    assert consumed.stderr.count("Warning: $SCHEMA_REGISTRY_URL is ignored") == 1


def test_exact_numbers_and_a_blank_last_line(shell: Shell, kafka: Kafka, registry: RegistryClient):
    prices, notes, option = kafka.topic(), kafka.topic(), f"--registry={registry.url}"
    registry.register(f"{prices}-value", '{"type": "bytes", "logicalType": "decimal", "precision": 20, "scale": 2}')
    registry.register(f"{notes}-value", '"string"')
    for topic in (prices, notes):
        shell("produce", topic, option, stdin="987654321098765.43\n2\n\n")
    assert shell("consume", prices, "--from-start", option, "--format", "{value}") == "987654321098765.43\n2.00\n"
    assert [record.value[6:] for record in kafka.consume(notes)] == [b"987654321098765.43", b"2", b""]


def test_produce_reports_truncated_times_and_skipped_lines(kafka: Kafka, registry: RegistryClient):
    topic, option = kafka.topic(), f"--registry={registry.url}"
    registry.register(f"{topic}-value", '{"type": "int", "logicalType": "time-millis"}')
    lines = "00:00:00.0019\n\n00:00:00.0029\n \n"
    done = blumfeld("produce", topic, option, stdin=lines, bootstrap=kafka.bootstrap_servers)
    assert (done.returncode, done.stderr.count("was truncated")) == (0, 1)
    assert "skipped 2 blank lines" in done.stderr
    assert [record.value[5:] for record in kafka.consume(topic)] == [b"\2", b"\4"]


def test_run_warns_of_truncated_times_in_the_seed(tmp_path: Path):
    schemas = {"punches-value": {"schema": {"type": "int", "logicalType": "time-millis"}}}
    file = tmp_path / "seed.json"
    file.write_text(json.dumps({"schemas": schemas, "topics": {"punches": {"records": ["00:00:00.0019"]}}}))
    done = blumfeld("run", "--seed", str(file), "--", sys.executable, "-c", "")
    assert done.returncode == 0, done.stderr
    assert "Seed topic punches, value: '00:00:00.0019' was truncated" in done.stderr
