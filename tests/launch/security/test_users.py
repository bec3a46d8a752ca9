"""Tests how `up --user` reads users, stores them and writes client config files."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from blumfeld.client.errors import NoBroker
from blumfeld.config.properties import parse_properties
from blumfeld.env.entropy import SystemEntropy
from blumfeld.launch.security.users import enable_users, read_users
from blumfeld.node.bootstrap_metadata import parse_user
from blumfeld.node.cluster_security import ClusterSecurity
from blumfeld.node.errors import StartError
from blumfeld.security.sasl.jaas import parse_jaas
from blumfeld.testing import Kafka
from tests.launch.brokers import running


def test_passwords_come_from_option_prompt_or_file(tmp_path: Path) -> None:
    (tmp_path / "users").write_text("carol:c:d\n\ndave:e \n")
    found = read_users(["alice:secret", "bob", f"@{tmp_path}/users"], lambda name: f"of {name}")
    assert found == {"alice": "secret", "bob": "of bob", "carol": "c:d", "dave": "e "}
    for wrong in ("alice:", ":secret"):
        with pytest.raises(StartError, match="NAME:PASSWORD"):
            read_users([wrong], lambda name: "")


def saved(
    directory: Path, users: dict[str, str], mechanism: str | None = None, *, is_new: bool = True
) -> ClusterSecurity:
    guard = ClusterSecurity(str(directory))
    enable_users(guard, users, mechanism, is_new=is_new)
    guard.save()
    return guard


def test_scram_users_persist_and_cannot_be_changed_by_flags(tmp_path: Path) -> None:
    guard = saved(tmp_path, {"alice": 's"e\\c ü', "bob": "b"})
    nodes = json.loads((tmp_path / "nodes.json").read_text())
    users = [parse_user(line, SystemEntropy()) for line in nodes["blumfeld.create.users"].splitlines()]
    assert [(user.name, user.mechanism) for user in users] == [("alice", 2), ("bob", 2)]
    java = parse_properties(Path(guard.client_files["java"]).read_bytes())
    assert parse_jaas(java["sasl.jaas.config"])[0].options == {"username": "alice", "password": 's"e\\c ü'}
    assert {path.stat().st_mode & 0o077 for path in (tmp_path, *tmp_path.iterdir())} == {0}
    for again in ({}, {"alice": 's"e\\c ü'}):
        assert saved(tmp_path, again, is_new=False).mechanisms == ["SCRAM-SHA-512"]
    for users, mechanism in (({"alice": "other"}, None), ({"carol": "c"}, None), ({}, "SCRAM-SHA-256")):
        with pytest.raises(StartError, match=r"with the users alice, bob.*kafka-configs"):
            saved(tmp_path, users, mechanism, is_new=False)


def test_plain_users_can_be_added_on_restart(tmp_path: Path) -> None:
    saved(tmp_path, {"alice": "a"}, "PLAIN")
    nodes = saved(tmp_path, {"zoë, the": "b"}, is_new=False).nodes
    (module,) = parse_jaas(nodes["listener.name.clients.plain.sasl.jaas.config"])
    assert module.options == {"user_alice": "a", "user_zoë, the": "b"}


@pytest.mark.parametrize("name", ["zoë", "a,b", "a]"])
def test_unsupported_scram_user_names_are_rejected(tmp_path: Path, name: str) -> None:
    with pytest.raises(StartError, match="Use --sasl plain for other names"):
        saved(tmp_path, {name: "x"})


@pytest.mark.slow
def test_authentication_stays_required_after_restart_without_flags(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    data, secret = tmp_path / "data", "se cret"
    monkeypatch.setenv("BLUMFELD_PASSWORD", secret)
    for arguments in (("--brokers", "2", "--user", "alice"), ()):
        with running(tmp_path, "--data", str(data), *arguments, timeout_s=2.0) as broker:
            ready = json.loads((tmp_path / "ready").read_text())
            with pytest.raises(NoBroker):
                broker.kafka.topics()
            security = parse_properties(Path(ready["clients"]["java"]).read_bytes())
            with Kafka(ready["bootstrap_servers"], security=security) as kafka:
                assert kafka.topics() == ([] if arguments else ["kept"])
                assert len(kafka.isr(kafka.topic("kept" if arguments else "new", replication_factor=2), 0)) == 2
            monkeypatch.delenv("BLUMFELD_PASSWORD", raising=False)
            children = [Path("/proc", str(each["pid"]), n) for each in ready["brokers"] for n in ("cmdline", "environ")]
            assert not any(secret.encode() in path.read_bytes() for path in children if path.exists())
        assert not (tmp_path / "ready").exists()
    assert not [path for path in data.rglob("*") if path.stat().st_mode & 0o077]
