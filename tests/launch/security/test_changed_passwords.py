"""A start after the SCRAM password of an `up --user` user has changed."""

from __future__ import annotations

from pathlib import Path

import pytest
from click.testing import CliRunner

from blumfeld.cli.commands import users
from blumfeld.launch.security import changed_passwords
from blumfeld.launch.security.users import enable_users, saved_passwords, with_seed_users
from blumfeld.launch.seed.seed_file import superuser_properties
from blumfeld.node.cluster_security import NODES, ClusterSecurity
from blumfeld.node.errors import StartError
from blumfeld.testing import Cluster
from tests.launch.brokers import contents, failed_start_output, running

SERVERS = "broker.invalid:1"
CURRENT = {"ann": "ann-rotated", "bob": "bob-rotated"}


@pytest.fixture
def restart(tmp_path, monkeypatch):
    """A function that prepares a start with the given users, in a cluster whose passwords have become `CURRENT`."""

    async def is_accepted(security, servers, name, password):
        return CURRENT[name] == password

    def prepare(given, is_new=False, seeded=None, confirms_passwords=True):
        security = ClusterSecurity(str(tmp_path))
        given = with_seed_users(security, given, seeded or {}, is_new=is_new, confirms_passwords=confirms_passwords)
        enable_users(security, given, is_new=is_new, confirms_passwords=confirms_passwords)
        security.save()
        return security

    monkeypatch.setattr(changed_passwords, "_is_accepted", is_accepted)
    prepare({"ann": "ann-initial", "bob": "bob-initial"}, is_new=True)
    return prepare


async def test_an_accepted_password_replaces_the_saved_one(restart):
    assert "--user ann:PASSWORD" in await changed_passwords.explain_failure(restart({}), SERVERS)
    security = restart({"ann": "ann-rotated"})
    assert "ann-rotated" in superuser_properties(security)["sasl.jaas.config"]
    await changed_passwords.confirm(security, SERVERS)
    for path in security.client_files.values():
        assert "ann-rotated" in security.read_saved(Path(path).name)
    assert await changed_passwords.explain_failure(restart({}), SERVERS) is None


@pytest.mark.quick_sample(one_in=3)
@pytest.mark.parametrize("given", [{"ann": "wrong"}, {"bob": "wrong"}, {"ann": "ann-rotated", "bob": "wrong"}])
async def test_a_wrong_password_changes_no_file(restart, tmp_path, given):
    salted = ["nodes.json"]
    before = contents(tmp_path, exclude=salted)
    with pytest.raises(StartError, match="refuses the given password"):
        await changed_passwords.confirm(restart(given), SERVERS)
    assert contents(tmp_path, exclude=salted) == before


async def test_a_restart_can_repeat_a_seed_whose_password_is_out_of_date(restart, capsys):
    seeded = {"ann": "ann-initial"}
    restart({NODES: "secret"}, is_new=True, seeded=seeded)
    await changed_passwords.confirm(restart({"ann": "ann-rotated"}, seeded=seeded), SERVERS)

    security = restart({}, seeded=seeded)
    await changed_passwords.confirm(security, SERVERS)
    assert saved_passwords(security)["ann"] == "ann-rotated"
    assert "ann-rotated" in security.read_saved("java.properties")
    assert "The seed has a password for ann that the cluster refuses" in capsys.readouterr().err


@pytest.mark.slow
async def test_the_test_kit_can_repeat_a_seed_whose_password_is_out_of_date(restart, capsys):
    seeded = {"ann": "ann-initial"}
    restart({NODES: "secret"}, is_new=True, seeded=seeded)
    restart(seeded, seeded=seeded, confirms_passwords=False)
    await changed_passwords.confirm(restart({"ann": "ann-rotated"}, seeded=seeded), SERVERS)
    assert not capsys.readouterr().err

    security = restart(seeded, seeded=seeded, confirms_passwords=False)
    assert security.librdkafka["sasl.password"] == "ann-rotated"
    assert "differs from the saved one" in capsys.readouterr().err


def test_a_new_user_is_refused_beside_a_changed_password(restart):
    with pytest.raises(StartError, match="only in a new cluster"):
        restart({"ann": "ann-rotated", "cyd": "new"})


@pytest.mark.slow
@pytest.mark.parametrize("options", [(), ("--brokers", "2", "--tls")], ids=["one broker", "two brokers with TLS"])
def test_the_registry_starts_with_the_new_password(tmp_path, options):
    data, registry = ("--data", str(tmp_path / "data")), ("--registry", "127.0.0.1:0")

    def run_users(*words):
        file = str(tmp_path / "data" / "guard" / "java.properties")
        result = CliRunner().invoke(users.command, [*words, "--command-config", file])
        assert result.exit_code == 0, result.output

    with running(tmp_path, *data, "--user", "ann:initial", *options):
        run_users("set", "ann", "--password", "rotated")
    assert "give the new one with --user ann:PASSWORD" in failed_start_output(*data, *registry)
    with running(tmp_path, *data, *registry, "--user", "ann:rotated"):
        run_users()
    assert "refuses the given password" in failed_start_output(*data, *registry, "--user", "ann:wrong")
    with running(tmp_path, *data, *registry):
        run_users()


@pytest.mark.slow
def test_a_user_option_gives_the_new_password_of_a_user_in_the_seed(tmp_path):
    (seed := tmp_path / "seed.yaml").write_text("users: {ann: initial}")
    options, file = ("--data", str(tmp_path / "data"), "--seed", str(seed)), tmp_path / "data/guard/java.properties"
    with running(tmp_path, *options):
        CliRunner().invoke(users.command, ["set", "ann", "--password", "rotated", "--command-config", str(file)])
    with running(tmp_path, *options, "--user", "ann:wrong") as broker:
        assert "--user ann has no effect" in broker.output
        assert '"initial"' in file.read_text()
    with running(tmp_path, *options, "--user", "ann:rotated"):
        assert '"rotated"' in file.read_text()


@pytest.mark.slow
def test_a_cluster_starts_with_a_seed_whose_password_is_out_of_date(tmp_path):
    (seed := tmp_path / "seed.yaml").write_text("users: {ann: initial}")
    data, file = tmp_path / "data", tmp_path / "data/guard/java.properties"
    with Cluster(brokers=2, data=data, seed=seed) as cluster:
        access = ("--bootstrap", cluster.bootstrap_servers, "--command-config", str(file))
        result = CliRunner().invoke(users.command, ["set", "ann", "--password", "rotated", *access])
        assert result.exit_code == 0, result.output
    with running(tmp_path, "--data", str(data), "--user", "ann:rotated"):
        pass
    with Cluster(brokers=2, data=data, seed=seed):
        assert '"rotated"' in file.read_text()
