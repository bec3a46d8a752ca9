"""The changes and exit codes of `kafka-configs` for each entity type, against a simulated broker."""

from __future__ import annotations

import pytest

from tests.cli.simulated_records import simulated_commands


@pytest.fixture(scope="module")
def cli():
    with simulated_commands() as commands:
        commands.kafka.universe.run(commands.client.create_topic("orders", 1, 1))
        yield commands


@pytest.mark.quick_sample(one_in=5)
@pytest.mark.parametrize(
    ("entity", "setting"),
    [
        ("topics --entity-name orders", "retention.ms=5000"),
        ("brokers --entity-name 1", "log.retention.ms=5000"),
        ("brokers --entity-default", "log.retention.ms=6000"),
        ("groups --entity-name billing", "share.auto.offset.reset=earliest"),
        ("users --entity-name alice", "producer_byte_rate=1024.0"),
        ("clients --entity-default", "consumer_byte_rate=2048.0"),
    ],
)
def test_a_config_is_described_from_its_addition_until_its_deletion(cli, entity, setting):
    def run(action):
        line = f"--bootstrap-server {cli.kafka.bootstrap_servers} --entity-type {entity} {action}"
        result = cli.run("kafka-configs", *line.split())
        assert (result.code, result.err) == (0, ""), result
        return result.out

    assert run(f"--alter --add-config {setting}").startswith("Completed updating")
    assert setting in run("--describe")
    assert run(f"--alter --delete-config {setting.partition('=')[0]}").startswith("Completed updating")
    assert setting not in run("--describe")
