"""Tests `blumfeld up --registry` and `blumfeld run --registry`."""

from __future__ import annotations

import json
import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.request import urlopen

import httpx
import pytest
from bs4 import BeautifulSoup

from blumfeld.launch.processes.broker import BrokerProcess, StartFailed
from blumfeld.node.ready_file import Ready
from blumfeld.testing import Kafka, RegistryError, SchemaRegistry
from tests.cli.discovery import discover
from tests.cli.shell import blumfeld

SEED = {"schemas": {"names-value": {"schema": '"string"'}}, "topics": {"names": {"records": ["Ada"]}}}


@contextmanager
def up(directory: Path, *options: str, **variables: str) -> Iterator[tuple[Ready, BrokerProcess]]:
    files = {"ready_file": str(directory / "ready.json"), "log_file": str(directory / "log")}
    process = BrokerProcess(["up", "--port", "0", *options], ready_file=files["ready_file"], log_file=files["log_file"])
    process.start({**os.environ, **variables})
    try:
        yield process.wait_ready(120), process
    finally:
        process.stop()


@pytest.mark.slow
@pytest.mark.parametrize("brokers", ["1", pytest.param("3", marks=pytest.mark.full)])
def test_seeded_schemas_are_served_shown_in_the_console_and_kept(tmp_path: Path, brokers: str) -> None:
    (tmp_path / "seed.json").write_text(json.dumps(SEED))
    options = ("--brokers", brokers, "--data", str(tmp_path / "data"), "--registry", "0")
    with up(tmp_path, *options, "--seed", str(tmp_path / "seed.json"), "--console", "0") as (ready, process):
        assert ready.registry.startswith("http://127.0.0.1:")
        with Kafka(ready.bootstrap_servers, registry=ready.registry) as kafka:
            assert [record.value for record in kafka.consume("names", decode=True)] == ["Ada"]
        with urlopen(f"{ready.console}/schemas", timeout=60) as page:
            assert "names-value" in page.read().decode()
        assert f"schema registry  {ready.registry}" in process.tail(50)
        assert discover(ready.bootstrap_servers).url == ready.registry
    with pytest.raises(RegistryError, match="Cannot reach"):
        SchemaRegistry(ready.registry).subjects()
    if brokers == "3":
        with up(tmp_path, *options) as (ready, _):
            assert SchemaRegistry(ready.registry).subjects() == ["names-value"]
        with up(tmp_path, *options[:-2]) as (ready, _):
            assert discover(ready.bootstrap_servers) is None


@pytest.mark.slow
@pytest.mark.parametrize(
    "security",
    [
        ("--user", "alice:secret", "--tls"),
        pytest.param(("--user", "alice:secret", "--acl", "alice --producer --topic a"), marks=pytest.mark.full),
        pytest.param(("--oauth", "--brokers", "3"), marks=pytest.mark.full),
    ],
)
def test_secured_cluster_gets_a_generated_password(tmp_path: Path, security: tuple[str, ...]) -> None:
    with up(tmp_path, "--registry", "0", *security) as (ready, process):
        user_info = ready.read_registry_credentials()
        with pytest.raises(RegistryError, match="requires authentication"):
            SchemaRegistry(ready.registry).subjects()
        assert SchemaRegistry(ready.registry, user_info=user_info).register("s", '"int"') == 1
        assert user_info.partition(":")[2] not in process.tail(50) + (tmp_path / "ready.json").read_text()
        assert os.name != "posix" or os.stat(ready.registry_credentials).st_mode & 0o077 == 0
    assert not os.path.exists(ready.registry_credentials)


@pytest.mark.slow
@pytest.mark.skipif(os.name != "posix", reason="the console shows commands for a POSIX shell")
@pytest.mark.parametrize("brokers", ["1", pytest.param("3", marks=pytest.mark.full)])
def test_console_command_authenticates_to_the_registry(tmp_path: Path, brokers: str) -> None:
    seed = tmp_path / "seed.json"
    seed.write_text(json.dumps(SEED))
    options = ("--registry", "0", "--console", "0", "--user", "alice:secret", "--brokers", brokers, "--seed", str(seed))
    with (
        up(tmp_path, *options, BLUMFELD_CONSOLE_PASSWORD="x") as (ready, _),
        httpx.Client(base_url=ready.console, trust_env=False, timeout=60) as browser,
    ):
        token = BeautifulSoup(browser.get("/login").text, "html.parser").select("[name=token]")[0]["value"]
        browser.post("/login", data={"token": token, "password": "x"})
        page = browser.get("/topics/names/messages/0/0").text
        assert ready.read_registry_credentials().partition(":")[2] not in page
        command = BeautifulSoup(page, "html.parser").select(".command code")[0].text
        script = f'blumfeld() {{ "$0" -m blumfeld "$@"; }}; {command}'
        done = subprocess.run(["sh", "-c", script, sys.executable], capture_output=True, timeout=60, check=False)
        assert done.returncode == 0, done.stderr
        assert json.loads(done.stdout)["value"] == "Ada"


@pytest.mark.slow
@pytest.mark.parametrize("security", [(), pytest.param(("--user", "alice:secret"), marks=pytest.mark.full)])
def test_run_exports_the_registry(security: tuple[str, ...], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SCHEMA_REGISTRY_URL", "http://127.0.0.1:1")
    script = """
import os
from blumfeld.testing import SchemaRegistry
user_info = os.environ.get("SCHEMA_REGISTRY_BASIC_AUTH_USER_INFO")
print(SchemaRegistry(os.environ["SCHEMA_REGISTRY_URL"], user_info=user_info).register("s", '"int"'))
"""
    done = blumfeld("run", *security, "--registry", "--", sys.executable, "-c", script)
    assert done.stdout == "1\n", done.stderr


@pytest.mark.slow
def test_run_gives_the_registry_of_a_seed_file_a_free_port(tmp_path: Path) -> None:
    (tmp_path / "seed.json").write_text(json.dumps(SEED))
    done = blumfeld("run", "--seed", str(tmp_path / "seed.json"), "--", "printenv", "SCHEMA_REGISTRY_URL")
    assert httpx.URL(done.stdout.strip()).port not in (None, 8081), done.stderr


@pytest.mark.full
@pytest.mark.parametrize(
    ("options", "variables", "message"),
    [
        (("--registry", "x"), {}, "expected a port"),
        (("--registry", "0"), {"SCHEMA_REGISTRY_SCHEMA_COMPATIBILITY_LEVEL": "x"}, "(?s)is invalid.*Cannot start"),
        (("--registry", "0", "--brokers", "2"), {"SCHEMA_REGISTRY_AUTHENTICATION_METHOD": "BASIC"}, "Cannot start"),
        (("--registry", "0", "--console", "0"), {"BLUMFELD_REGISTRY_PASSWORD": "x"}, "--console needs a password"),
    ],
)
def test_failed_start(tmp_path: Path, options: tuple[str, ...], variables: dict[str, str], message: str) -> None:
    with pytest.raises(StartFailed, match=message), up(tmp_path, *options, **variables):
        pass


@pytest.mark.full
def test_explicit_port_that_is_taken_fails_the_start(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = str(taken.getsockname()[1])
        with pytest.raises(StartFailed, match="Cannot start the registry"), up(tmp_path, "--registry", port):
            pass
