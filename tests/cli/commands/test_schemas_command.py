"""Tests `blumfeld schemas`, and the pointer to it in `blumfeld registry`."""

from __future__ import annotations

import json
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from blumfeld.cli.commands.registry import command as registry_command
from blumfeld.cli.main import cli
from blumfeld.schemas.registry_client import RegistryClient, RegistryError
from blumfeld.testing import Cluster
from tests.cli.shell import blumfeld, in_terminal
from tests.schemas.registry_fixture import registry_fixture  # noqa: F401
from tests.schemas.samples import SAMPLES


@pytest.fixture
def schemas(registry: RegistryClient):
    def run(*arguments: object, code: int = 0, stdin: str | bytes | None = None):
        words = ["schemas", "--registry", registry.url, *map(str, arguments)]
        result = CliRunner().invoke(cli, words, input=stdin, catch_exceptions=False)
        assert result.exit_code == code, result.output
        return json.loads(result.stdout) if "--json" in words else result.output

    return run


@pytest.mark.slow
@pytest.mark.parametrize("name", SAMPLES)
def test_register_check_and_show_with_a_reference(schemas, tmp_path: Path, name: str):
    sample, subject, file = SAMPLES[name], f"shop/{name}-value", tmp_path / "schema"
    schemas("register", f"{name}-customer", "-", stdin=sample.reference)
    source = (subject, file, "--reference", f"{sample.reference_name}={name}-customer")
    for version, text in enumerate(sample.versions, 1):
        file.write_text(text)
        assert ("no versions" if version == 1 else "is compatible") in schemas("check", *source)
        registered = schemas("register", *source, "--json")
        assert (registered["version"], registered["type"]) == (version, name)
    assert {"subject": subject} in schemas("--json")
    assert [row["version"] for row in schemas("list", subject, "--json")] == [1, 2]
    assert schemas("show", subject, "--json")["references"] == sample.references(name)
    assert "note" not in schemas("show", subject, "--version", 1)
    file.write_text(schemas("show", "--id", registered["id"]))
    assert schemas("register", *source, "--json") == registered

    file.write_text(
        sample.versions[1].replace('"int"', '"string"').replace("int32", "bytes").replace("integer", "string")
    )
    for subcommand in ("check", "register"):
        assert "amount" in schemas(subcommand, *source, code=3)
        assert schemas(subcommand, *source, "--json", code=3)["compatible"] is False
    assert schemas("compatibility", subject, "--set", "none") == "NONE\n"
    assert schemas("compatibility") == "BACKWARD\n"
    assert "version 3" in schemas("register", *source)
    assert schemas("compatibility", subject, "--unset", "--json") == {"subject": subject, "compatibility": "BACKWARD"}
    assert "reference" in schemas("delete", f"{name}-customer", code=1)


@pytest.mark.slow
def test_soft_and_permanent_deletion(schemas, registry: RegistryClient):
    # An ID outlives its subject if another test's subject has the same schema.
    versions = [{"type": name, "unit": "size"} for name in ("int", "long", "double")]
    ids = [registry.register("sizes", json.dumps(version)) for version in versions]
    assert "add --yes" in schemas("delete", "sizes", "--permanent", code=1)
    assert schemas("delete", "sizes", "--version", "latest", "--permanent", "-y", "--json")["versions"] == [3]
    assert schemas("delete", "sizes", "--version", 1) == "Soft-deleted version 1 of sizes\n"
    assert [row["deleted"] for row in schemas("list", "sizes", "--deleted", "--json")] == [True, False]
    schemas("delete", "sizes")
    assert ("sizes" in schemas("list"), "sizes" in schemas("list", "--deleted")) == (False, True)
    assert json.loads(schemas("show", "--id", ids[0])) == versions[0]
    assert schemas("delete", "sizes", "--permanent", "--yes") == "Permanently deleted versions 1, 2 of sizes\n"
    with pytest.raises(RegistryError):
        registry.schema(ids[0])
    assert "blumfeld schemas list" in schemas("delete", "sizes", code=1)


@pytest.mark.slow
@pytest.mark.skipif(sys.platform == "win32", reason="needs a pseudo-terminal")
def test_a_terminal_is_asked_before_a_deletion(registry: RegistryClient):
    registry.register("kept", '"int"')
    with in_terminal("schemas", "delete", "kept", "--permanent", "--registry", registry.url) as terminal:
        terminal.read_until(lambda: "Permanently delete version 1 of kept" in terminal.text)
        terminal.type("\n")
        assert terminal.wait() == 1
    assert registry.versions("kept") == [1]

    with in_terminal("schemas", "delete", "kept", "--permanent", "--registry", registry.url) as terminal:
        terminal.read_until(lambda: "Permanently delete version 1 of kept" in terminal.text)
        registry.register("kept", '"long"')  # the question did not cover this version
        terminal.type("y\n")
        assert terminal.wait() == 1
    assert registry.versions("kept") == [1, 2]


@pytest.mark.slow
def test_unsetting_the_level_keeps_the_other_settings(schemas, registry: RegistryClient):
    registry.request("PUT", "config", "normalized", body={"compatibility": "FULL", "normalize": True})
    assert schemas("compatibility", "normalized", "--unset") == "BACKWARD\n"
    assert registry.request("GET", "config", "normalized")["normalize"] is True
    for subject in ("normalized", "never-configured"):
        assert "Nothing to unset" in schemas("compatibility", subject, "--unset")


@pytest.mark.slow
def test_bad_input(schemas, tmp_path: Path):
    assert "not UTF-8" in schemas("register", "bad", "-", stdin=b"\xff", code=1)
    assert "is empty" in schemas("check", "bad", "-", stdin="", code=1)
    assert "Invalid schema" in schemas("check", "bad", "-", stdin='{"type": "record"}', code=3)
    assert "No such file" in schemas("check", "bad", tmp_path / "missing", code=2)
    assert "NAME=SUBJECT" in schemas("check", "bad", "-", "--reference", "money", code=2)
    assert "not a subject" in schemas("compatibility", " ", "--set", "NONE", code=2)
    assert "use --set FULL" in schemas("compatibility", "FULL", code=2)


@pytest.mark.slow
def test_an_explicit_cluster_takes_precedence_over_the_variable(kafka_broker: Cluster, registry: RegistryClient):
    registry.register("elsewhere", '"int"')
    done = blumfeld("schemas", "-b", kafka_broker.bootstrap_servers, SCHEMA_REGISTRY_URL=registry.url)
    assert (done.returncode, "does not advertise a schema registry" in done.stderr) == (1, True)
    assert "elsewhere" in blumfeld("schemas", SCHEMA_REGISTRY_URL=registry.url).stdout


@pytest.mark.full
@pytest.mark.skipif(sys.platform == "win32", reason="uses env")
def test_the_registry_that_the_cluster_started_is_found():
    inner = ("env", "-u", "SCHEMA_REGISTRY_URL", sys.executable, "-m", "blumfeld", "schemas", "compatibility")
    assert blumfeld("run", "--registry", "--", *inner).stdout == "BACKWARD\n"


@pytest.mark.parametrize(
    ("words", "suggestion"),
    [("list", "list"), ("--port 0 subject list", "list"), ("schema create a --schema b.avsc", "register")],
)
def test_registry_points_to_schemas(words: str, suggestion: str):
    result = CliRunner().invoke(cli, ["registry", *words.split()])
    assert (result.exit_code, f"`blumfeld schemas {suggestion}`" in result.stderr) == (2, True)


@pytest.mark.parametrize("words", ["list:9092", "schemas", "--topic list kafka"])
def test_registry_still_accepts_hosts(words: str):
    assert registry_command.make_context("registry", words.split()).params["servers"] == words.split()[-1]


@pytest.mark.slow
def test_check_warns_only_if_the_level_is_none_or_unknown(schemas, registry: RegistryClient, monkeypatch):
    registry.register("lenient", '"string"')
    registry.set_compatibility_level("lenient", "NONE")
    advice = schemas("check", "lenient", "-", stdin='"int"').split("`")[1]
    schemas(*advice.removeprefix("blumfeld schemas").split())
    schemas("check", "lenient", "-", stdin='"int"', code=3)
    assert schemas("check", "lenient", "-", stdin='"string"') == "The schema is compatible with lenient.\n"

    def deny(*arguments: object) -> str:
        raise RegistryError("Access is denied.")

    monkeypatch.setattr(RegistryClient, "compatibility_level", deny)
    assert "could not check whether" in schemas("check", "lenient", "-", stdin='"string"')
