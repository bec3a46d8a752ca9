"""Tests `blumfeld config --group`."""

from __future__ import annotations

from click.testing import CliRunner

from blumfeld.cli.main import cli
from blumfeld.testing import Cluster

RESET = "share.auto.offset.reset"


def test_a_group_config_is_set_shown_and_removed(kafka_broker: Cluster):
    def config(*words: str, code: int = 0) -> str:
        variables = {"KAFKA_BOOTSTRAP_SERVERS": kafka_broker.bootstrap_servers}
        result = CliRunner().invoke(cli, ["config", "--group", "configured-workers", *words], env=variables)
        assert result.exit_code == code, result.output
        return result.output

    assert f"set {RESET}=earliest" in config("--set", f"{RESET}=earliest")
    assert f"{RESET}\tearliest\tgroup" in config(RESET, "-b", kafka_broker.bootstrap_servers)
    assert RESET in config("--set", f"{RESET}=never", code=1)
    assert f"Did you mean {RESET}?" in config("--unset", RESET[:-1], code=1)
    assert "--brokers cannot be combined" in config("--brokers", "2", code=2)
    assert "now latest" in config("--unset", RESET)
    assert f"{RESET}\tlatest\tdefault" in config()
