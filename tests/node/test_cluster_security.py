"""Tests the node configuration and file permissions of secured clusters."""

from __future__ import annotations

import json
import os
from pathlib import Path

import pytest

from blumfeld.config.values import ConfigError
from blumfeld.launch.security.token_issuer import AUDIENCE, KEY_FILE, PUBLIC_FILE, Issuer, sign
from blumfeld.launch.settings.planning import StartOptions
from blumfeld.launch.settings.resolution import resolve, resolve_planned
from blumfeld.node.cluster_security import ClusterSecurity, PortRegistration, security_directory_for_port
from blumfeld.node.plan import PLAN_FILE, Plan
from blumfeld.security.oauth.claims import ClaimRules, validate_claims
from blumfeld.security.oauth.key_sets import FileKeySet, verify_token


def test_all_planned_nodes_stay_secured_after_restart(tmp_path: Path) -> None:
    data = str(tmp_path / "data")
    for again in (False, True):
        security = ClusterSecurity.for_data(data)
        with Issuer(security) as issuer:
            requested = StartOptions(brokers=3, data=data, security=security)
            resolved = resolve(requested, {})
            resolved.plan.save_in(data)
            security.save()
        if not again:
            first, key = issuer.url, security.read_saved(KEY_FILE)
    assert (issuer.url, security.read_saved(KEY_FILE)) == (first, key)
    plan = Plan.load(os.path.join(data, PLAN_FILE))
    for node in plan.nodes:
        config = resolve_planned(plan, node.id, StartOptions(), {}).config
        clients, internal, _ = config.list("listeners")
        assert (clients, internal) == (f"CLIENTS://127.0.0.1:{node.port}", "INTERNAL://127.0.0.1:0")
        assert config.list("sasl.enabled.mechanisms") == ["OAUTHBEARER"]
        assert "CLIENTS:SASL_PLAINTEXT" in config.str("listener.security.protocol.map")


def test_security_files_are_readable_only_by_the_owner(tmp_path: Path) -> None:
    security = ClusterSecurity.for_data(str(tmp_path))
    with Issuer(security):
        security.save()
    directory = Path(security.directory)
    assert directory.stat().st_mode & 0o077 == 0
    assert not [path.name for path in directory.iterdir() if path.stat().st_mode & 0o077]
    assert '"d"' not in (directory / PUBLIC_FILE).read_text()
    assert set(json.loads((directory / "nodes.json").read_text()).values()).isdisjoint(security.files.values())


def test_temporary_security_files_are_removed_and_custom_listeners_rejected() -> None:
    with ClusterSecurity.for_data(None) as security, Issuer(security):
        with pytest.raises(ConfigError, match="--user, --oauth and --tls set up their own listeners"):
            resolve(StartOptions(settings=("listeners=PLAINTEXT://127.0.0.1:9999",), security=security), {})
        security.save()
        assert Path(security.directory).exists()
    assert not Path(security.directory).exists()


async def test_signed_token_verifies_against_the_issuer_key(tmp_path: Path) -> None:
    security = ClusterSecurity.for_data(str(tmp_path))
    with Issuer(security):
        security.save()
    token = sign(security.files[KEY_FILE], "alice", lifetime_s=5, scopes=("a", "b"))
    claims = await verify_token(token, FileKeySet(security.path(PUBLIC_FILE)))
    assert claims["scope"] == ["a", "b"]
    assert validate_claims(claims, ClaimRules((AUDIENCE,), "blumfeld"), claims["iat"] * 1000).name == "alice"


def test_security_directory_of_running_cluster_is_found_by_port(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    with PortRegistration("/there", [9092, 9093]):
        assert security_directory_for_port(9093) == "/there"
    assert security_directory_for_port(9093) is None
    next(tmp_path.iterdir()).chmod(0o755)
    with pytest.raises(PermissionError):
        security_directory_for_port(9092)
