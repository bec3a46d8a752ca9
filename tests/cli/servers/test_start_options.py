"""Tests that the commands that start a server refuse or report the options that they would ignore."""

from __future__ import annotations

import json
import shlex
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from blumfeld.cli.main import cli
from blumfeld.launch.security.security_setup import set_up_security
from blumfeld.launch.seed.seed_file import Seed
from blumfeld.node.cluster_security import ClusterSecurity
from blumfeld.node.ports import free_port
from tests.cli.shell import blumfeld


@pytest.fixture(autouse=True)
def _in_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("password").write_text("secret\n")


@pytest.mark.parametrize(
    ("line", "message"),
    [
        *(
            (f"{command} {options}", message)
            for command in ("registry", "console")
            for options, message in (
                ("--password ''", "--password is empty"),
                ("--password other --password-file password", "different passwords"),
                ("127.0.0.1:1 --bootstrap 127.0.0.1:2", "name different brokers"),
            )
        ),
        ("registry --user ci", "--user needs a password"),
        ("up --seed password --seed ./password", "more than once"),
        ("up --as-version ''", "is empty"),
        ("token ann --expires 6M", "minutes or months"),
        ("token ann --expires 60", "seconds or another unit"),
        ("format --data data --add-scram SCRAM-SHA-512=[name=ann,password=]", "empty password"),
    ],
)
@pytest.mark.usefixtures("no_sockets")
def test_an_option_that_would_be_ignored_or_misread_is_refused(line: str, message: str) -> None:
    result = CliRunner().invoke(cli, shlex.split(line))
    assert result.exit_code in (1, 2)
    assert message in result.stderr
    assert not Path("data").exists()


@pytest.fixture
def no_sockets(monkeypatch: pytest.MonkeyPatch) -> None:
    """Fail a command that gets as far as listening or connecting."""
    for name in ("bind", "connect", "connect_ex"):
        monkeypatch.setattr(f"socket.socket.{name}", lambda *_: pytest.fail("the command was not refused"))


@pytest.mark.slow
@pytest.mark.parametrize("server", ["registry", "console"])
def test_an_empty_password_variable_stops_the_start(server: str) -> None:
    variable = f"BLUMFELD_{server.upper()}_PASSWORD"
    done = blumfeld("run", f"--{server}=0", "--", sys.executable, "-V", **{variable: ""})
    assert done.returncode == 1
    assert f"${variable} is empty" in done.stderr


@pytest.mark.slow
def test_format_reports_that_it_changed_nothing(tmp_path: Path) -> None:
    words = ("format", "--data", str(tmp_path / "data"), "--ignore-formatted")
    assert "already formatted" not in blumfeld(*words).stderr
    done = blumfeld(*words, "--add-scram", "SCRAM-SHA-512=[name=ann,password=secret]")
    assert done.returncode == 0
    assert "keeps its users" in done.stderr


@pytest.mark.slow
def test_a_corrected_seed_loads_and_run_reports_what_has_no_effect(tmp_path: Path) -> None:
    seed = tmp_path / "seed.json"

    def start(partition: int, *options: str) -> tuple[int, str, str]:
        records = ["coffee", {"value": "tea", "partition": partition}]
        seed.write_text(json.dumps({"topics": {"menu": {"partitions": 1, "records": records}}, "users": {"ann": "a"}}))
        consume = (sys.executable, "-m", "blumfeld", "consume", "menu", "--from-start")
        done = blumfeld("run", "--data", str(tmp_path / "data"), "--seed", str(seed), *options, "--", *consume)
        return done.returncode, done.stdout, done.stderr

    assert start(1)[0] == 1
    assert start(0) == (0, "coffee\ntea\n", "")
    exit_code, output, warnings = start(1, "--restart", "--user", "ann:other")
    assert (exit_code, output) == (0, "coffee\ntea\n")
    assert "keep their records and settings: menu" in warnings
    assert "--restart has no effect" in warnings
    assert "--user ann has no effect" in warnings


def test_a_user_option_overrides_the_password_in_the_seed() -> None:

    with ClusterSecurity.for_data(None) as security:
        set_up_security(security, None, users={"ann": "strong"}, seed=Seed(users={"ben": "b", "ann": "weak"}))
        assert (security.librdkafka["sasl.username"], security.librdkafka["sasl.password"]) == ("ann", "strong")


@pytest.mark.slow
def test_security_options_are_enforced_or_refused(tmp_path: Path) -> None:
    data = tmp_path / "data"
    assert blumfeld("format", "--data", str(data)).returncode == 0
    secured, command = ("run", "--data", str(data), "--user", "ann:a", "--sasl", "plain"), (sys.executable, "-V")
    assert "start it without --node" in blumfeld(*secured, "--node", "1", *command).stderr
    assert not (data / "guard").exists()
    for node in ((), ("--node", "1")):
        done = blumfeld(*secured, *node, sys.executable, "-m", "blumfeld", "topics")
        assert done.returncode == 0, done.stderr
    done = blumfeld("run", "--user", "ann:a", "--acl", "ann --cluster", "--set", "authorizer.class.name=", *command)
    assert done.returncode == 1
    assert "ACLs would not be enforced" in done.stderr


@pytest.mark.slow
def test_an_overridden_port_causes_a_warning() -> None:
    port = free_port("127.0.0.1")
    listeners = f"listeners=PLAINTEXT://127.0.0.1:{free_port('127.0.0.1', {port})}"
    done = blumfeld("run", "--port", str(port), "--set", listeners, sys.executable, "-V")
    assert done.returncode == 0
    assert f"--port {port} has no effect" in done.stderr
