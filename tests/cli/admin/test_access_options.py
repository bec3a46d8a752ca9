"""Tests that the commands for ACLs, users and clones do what their options say, on a SCRAM-SHA-256 cluster."""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from blumfeld.cli.kafka_tools import run_tool
from blumfeld.cli.main import cli
from blumfeld.launch.processes.broker import BrokerProcess
from blumfeld.testing import Kafka
from tests.cli.shell import TIMEOUT_S

pytestmark = pytest.mark.slow


class Secured:
    """A runner for commands in this process, as any user."""

    def __init__(self, servers: str, directory: Path) -> None:
        self.servers = servers
        self._directory = directory

    def client_file(self, login: str = "admin:secret") -> Path:
        name, password = login.split(":")
        file = self._directory / f"{name}.properties"
        file.write_text(
            f"bootstrap.servers={self.servers}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\n"
            f"sasl.username={name}\nsasl.password={password}\n"
        )
        return file

    def __call__(self, line: str, login: str = "admin:secret", exit_code: int = 0) -> Result:
        result = CliRunner().invoke(cli, [*shlex.split(line), "--command-config", str(self.client_file(login))])
        assert result.exit_code == exit_code, result.output
        return result

    def credentials(self, name: str) -> dict[str, int]:
        users = json.loads(self("users --json").stdout)
        return {each["mechanism"]: each["iterations"] for each in users if each["user"] == name}


@pytest.fixture(scope="module")
def run(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Secured]:
    directory = tmp_path_factory.mktemp("secured")
    words = shlex.split(
        "up --port 0 --sasl scram-sha-256 --user admin:secret --user operator:secret --user reader:secret "
        "--acl 'admin --cluster --topic *' --acl 'operator --cluster -o alter' --acl 'reader --topic readable'"
    )
    process = BrokerProcess(words, ready_file=str(directory / "ready"), log_file=str(directory / "log"))
    process.start()
    try:
        yield Secured(process.wait_ready(TIMEOUT_S).bootstrap_servers, directory)
    finally:
        process.stop()


@pytest.mark.parametrize("name", ["admin", "operator"])  # the operator may not read the brokers' configs
def test_only_the_new_password_works(run: Secured, name: str) -> None:
    for password in ("old", "new"):
        assert not run(f"users set of-{name} --password {password}", f"{name}:secret").stderr
        run("topics", f"of-{name}:{password}")
    run("topics", f"of-{name}:old", exit_code=1)


def test_a_new_password_keeps_the_mechanisms_and_iterations(run: Secured) -> None:
    config = "SCRAM-SHA-256=[iterations=5000,password=old]"
    options = f"--command-config {run.client_file()} --alter --user ben --add-config {config}"
    assert run_tool("kafka-configs", options.split()) == 0
    run("users set ben --password new")
    assert run.credentials("ben") == {"SCRAM-SHA-256": 5000}


def test_a_password_for_one_mechanism_warns_of_the_other(run: Secured) -> None:
    run("users set cleo --password old --sasl scram-sha-256 --sasl scram-sha-512")
    warnings = run("users set cleo --password new --sasl scram-sha-512").stderr
    assert "The SCRAM-SHA-256 password of cleo is unchanged" in warnings
    assert "has no effect until" in warnings
    run("topics", "cleo:old")
    assert not run("users set cleo --password new").stderr
    run("topics", "cleo:new")


def test_a_grant_to_all_hosts_is_found_and_restricted(run: Secured) -> None:
    assert "--deny-principal" in run("acls add bob --deny-host 127.0.0.1 --topic bills", exit_code=2).stderr
    run("users set bob --password secret")
    run("topics create bills")
    run("acls add bob --topic bills")  # what that command did up to release 0.4.0
    assert "User:bob\tallow\tall\ttopic\tbills" in run("acls list --allow-host '*'").stdout
    assert "bills" in run("topics", "bob:secret").stdout
    run("acls add --deny-principal bob --deny-host 127.0.0.1 --topic bills")
    assert "bills" not in run("topics", "bob:secret").stdout
    run("acls remove --allow-principal bob --allow-host '*' --topic bills")
    assert [each["permission"] for each in json.loads(run("acls list bob --json").stdout)] == ["deny"]


def test_a_removal_reports_deny_acls_and_an_empty_result(run: Secured) -> None:
    run("acls add --deny-principal eve --topic wages")
    assert "No matching ACLs" in run("acls remove --allow-principal eve").stderr
    assert "deny ACLs of User:eve were removed" in run("acls remove --principal eve").stderr


def test_a_cloned_topic_has_only_the_topic_acls_that_apply_to_it(run: Secured, tmp_path: Path) -> None:
    run("topics create orders")
    run("acls add dora --topic orders --topic ord --topic other --group kitchen")
    run("acls add dora --topic or --topic orders- --prefixed")
    run(f"clone --topic orders --save {tmp_path}/seed.json")
    rules = json.loads((tmp_path / "seed.json").read_text())["acls"]
    assert {rule.partition("--operation all ")[2] for rule in rules if "dora" in rule} == {
        "--topic orders",
        "--topic or --prefixed",
        "--group kitchen",
    }


def test_a_clone_fails_if_the_target_needs_acls_that_cannot_be_read(run: Secured, kafka: Kafka) -> None:
    assert "ACLs were not copied" in run(f"clone --to {kafka.bootstrap_servers}", "reader:secret").stderr
    line = f"clone --to {run.servers} --to-command-config {run.client_file()}"
    assert "without their ACLs" in run(line, "reader:secret", exit_code=1).stderr
    run("acls add reader --cluster --operation describe")
    run(line, "reader:secret")


def test_a_quota_with_a_comma_is_refused_with_both_readings(run: Secured) -> None:
    assert "either 1.5 or 15" in run("quotas set --user ann request_percentage=1,5", exit_code=1).stderr


def test_a_removal_names_the_grants_that_still_apply(run: Secured) -> None:
    applying = {
        "alice -o write --topic pay --prefixed": "User:alice allow write topic pay prefixed *",
        "alice --topic p --prefixed --allow-host 10.0.0.1": "User:alice allow all topic p prefixed 10.0.0.1",
        "User:* -o create --topic pay": "User:* allow create topic pay literal *",
    }
    unrelated = ("alice -o read --topic pay", "alice --topic payroll", "bob --topic pay", "alice --group pay")
    for rule in (*applying, *unrelated, "--deny-principal alice --topic pa --prefixed", "alice --producer --topic pay"):
        run(f"acls add {rule}")
    done = run("acls remove alice --producer --topic pay --json")
    assert [each["pattern"] for each in json.loads(done.stdout)] == ["literal"] * 3
    assert {line.strip() for line in done.stderr.splitlines()[1:]} == set(applying.values())
    assert not run("acls remove alice --group pay").stderr
