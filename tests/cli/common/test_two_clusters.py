"""The warning for a client file and a variable that name different clusters. No cluster is contacted."""

from __future__ import annotations

import click
import pytest
from click.testing import CliRunner

from blumfeld.cli.commands import down, logs
from blumfeld.cli.common.session import client_command


@click.command()
@client_command
async def show_servers(cluster):
    click.echo(cluster.bootstrap_servers)


@pytest.fixture
def file(tmp_path):
    (path := tmp_path / "java.properties").write_text("bootstrap.servers=127.0.0.1:1,a.invalid:9092")
    return path


@pytest.mark.parametrize("is_generated", [False, True])
@pytest.mark.parametrize("is_typed", [False, True])
@pytest.mark.parametrize(
    ("variable", "is_shared"),
    [
        ("127.0.0.1:2", False),
        ("127.0.0.2:1", False),
        ("b.invalid:9092", False),
        ("b.invalid:9092, localhost:1", True),
        ("PLAINTEXT://A.invalid", True),
    ],
)
def test_a_warning_needs_addresses_that_are_all_different(file, is_generated, is_typed, variable, is_shared):
    if is_generated:
        file.with_name("nodes.json").touch()
    variables = {"KAFKA_BOOTSTRAP_SERVERS": variable, "BLUMFELD_COMMAND_CONFIG": str(file)}
    result = CliRunner().invoke(show_servers, ["--command-config", str(file)] if is_typed else [], env=variables)
    assert result.exit_code == 0, result.output
    assert ("Warning" in result.stderr) == (not is_shared and (is_typed or not is_generated))
    assert ("127.0.0.1:1," in result.stdout) == (is_typed and not is_generated)


@pytest.mark.parametrize("command", [show_servers, down.command, logs.command])
def test_the_bootstrap_option_settles_the_conflict(file, command):
    runner = CliRunner(env={"KAFKA_BOOTSTRAP_SERVERS": "127.0.0.1:2"})
    file.write_text("bootstrap.servers=127.0.0.1:1")
    words = ["--command-config", str(file)]
    assert runner.invoke(command, words).stderr.count("Warning: using") == 1
    assert "Warning" not in runner.invoke(command, [*words, "--bootstrap", "127.0.0.1:2"]).stderr
