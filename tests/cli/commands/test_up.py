"""Tests the banner and the `--control-port` option of `blumfeld up`."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from click.testing import CliRunner

from blumfeld.cli.main import cli
from blumfeld.launch.processes.broker import BrokerProcess
from blumfeld.launch.settings.planning import StartOptions
from blumfeld.launch.settings.resolution import resolve, resolve_planned

CONTROL_PORT = "blumfeld.control.port"


@pytest.mark.slow
@pytest.mark.parametrize("brokers", ["1", pytest.param("2", marks=pytest.mark.full)])
def test_only_the_first_start_reports_a_new_cluster_and_opens_the_control_port(tmp_path: Path, brokers: str):
    def start(name: str, *options: str):
        arguments = ["up", "--data", str(tmp_path / "data"), "--port", "0", *options]
        process = BrokerProcess(arguments, ready_file=str(tmp_path / "ready"), log_file=str(tmp_path / name))
        process.start()
        try:
            ready = process.wait_ready(60)
        finally:
            process.stop()
        assert "container" not in (tmp_path / name).read_text().replace(str(tmp_path), "")
        return (tmp_path / name).read_text().count(f"new cluster  {tmp_path / 'data'}"), len(ready.control)

    assert start("first", "--control-port", "--brokers", brokers) == (1, int(brokers))
    assert start("second") == (0, 0)


@pytest.mark.parametrize(("option", "value"), [([], "-1"), (["--control-port"], "0"), (["--control-port", "7"], "7")])
def test_control_port_option_sets_the_property(option: list[str], value: str):
    result = CliRunner().invoke(cli, ["config", CONTROL_PORT, *option, "--json"])
    assert json.loads(result.stdout)[0]["value"] == value


@pytest.mark.parametrize(("port", "expected"), [(0, [0, 0]), (7000, [7000, 7001])])
def test_each_broker_gets_its_own_control_port(port: int, expected: list[int]):
    plan = resolve(StartOptions(brokers=2, settings=(f"{CONTROL_PORT}={port}",)), {}, dry=True).plan
    assert [resolve_planned(plan, n, StartOptions(), {}).config.int(CONTROL_PORT) for n in (1, 2)] == expected
    alone = resolve_planned(plan, 2, StartOptions(settings=(f"{CONTROL_PORT}={port}",)), {}, is_new_start=True)
    assert alone.config.int(CONTROL_PORT) == port


@pytest.mark.slow
def test_only_the_first_start_of_a_properties_file_reports_empty_log_directories(tmp_path: Path):
    config = tmp_path / "node.properties"
    config.write_text(f"log.dirs={(tmp_path / 'logs').as_posix()}")
    for name in "first", "second":
        arguments = ["up", "--config", str(config), "--port", "0"]
        process = BrokerProcess(arguments, ready_file=str(tmp_path / "ready"), log_file=str(tmp_path / name))
        process.start()
        try:
            process.wait_ready(60)
        finally:
            process.stop()
    assert f"{tmp_path / 'logs'} held no data" in (tmp_path / "first").read_text()
    assert "held no data" not in (tmp_path / "second").read_text()
