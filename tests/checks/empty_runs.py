"""Empty runs of every check other than `crash-test`: runs in which the check meets nothing of the application.

Each function takes an empty directory. It asserts that the check still passes, and that it says "not exercised" with
the cause and the fix. It returns what the check has said.
"""

from __future__ import annotations

import asyncio
import json
import sys
from collections.abc import Callable
from pathlib import Path
from unittest.mock import patch

from click.testing import CliRunner

from blumfeld.cli.main import cli
from blumfeld.schemas.registry_client import RegistryClient
from blumfeld.testing import Cluster
from blumfeld.testing.helpers import notices
from blumfeld.testing.simulation import World, simulated
from tests.cli.shell import blumfeld
from tests.registry.process import RegistryProcess
from tests.testing import pytest_runs

OWN_PRODUCER = (sys.executable, "-m", "blumfeld", "produce", "orders", "coffee")
NO_FINDINGS = {"findings": [], "ignored": 0}


def _explained(output: str, *, cause: str, fix: str) -> str:
    for part in ("not exercised", cause, fix):
        assert part in output, f"{part!r} is missing from:\n{output}"
    return output


def _pytest(directory: Path, statement: str, *options: str) -> str:
    suite = f"def test_order(kafka):\n    kafka.produce('orders', 'coffee')\n    {statement}\n"
    return pytest_runs.run(directory, "-q", "-p", "no:asyncio", "-W", "error", *options, test_order=suite)


def _run_own_producer(*options: str) -> str:
    done = blumfeld("run", "--port", "0", *options, "--", *OWN_PRODUCER)
    assert done.returncode == 0, done.stderr
    return done.stderr


def _simulate(inject: Callable[[World], object]) -> str:
    @simulated(brokers=1)
    async def test(world: World) -> None:
        inject(world)
        await asyncio.sleep(2)

    notes: list[str] = []
    with patch.object(notices, "test_note_takers", [notes.append]):
        test()
    return "\n".join(notes)


def _check_schema(subject: str) -> str:
    """Check a schema against a registry whose only subject, `orders-value`, inherits the level NONE."""
    with Cluster() as cluster, RegistryProcess(cluster.bootstrap_servers) as process:
        registry = RegistryClient(process.url, timeout_s=60)
        registry.register("orders-value", '"string"')
        registry.set_compatibility_level(None, "NONE")
        done = blumfeld("schemas", "check", subject, "-", "--json", "--registry", process.url, stdin='"int"')
    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout) == {"subject": subject, "compatible": True, "reasons": []}
    return done.stderr


def audit_in_pytest(directory: Path) -> str:
    output = _pytest(directory, "pass", "--kafka-audit-fail", "--kafka-audit-json=audit.json")
    assert json.loads((directory / "audit.json").read_text()) == NO_FINDINGS
    return _explained(output, cause="saw no application", fix="Connect the application")


def audit_as_command(directory: Path) -> str:
    output = _run_own_producer("--audit-fail", "--audit-json", str(directory / "audit.json"))
    assert json.loads((directory / "audit.json").read_text()) == NO_FINDINGS
    return _explained(output, cause="saw no application", fix="Connect the application")


def chaos_in_pytest(directory: Path) -> str:
    output = _pytest(directory, "pass", "--kafka-chaos=1")
    return _explained(output, cause="no fault reached an application", fix="Connect a client")


def chaos_as_command(directory: Path) -> str:
    output = _run_own_producer("--chaos=1")
    return _explained(output, cause="no fault reached an application", fix="Connect a client")


def injected_fault(directory: Path) -> str:
    output = _pytest(directory, "kafka.cluster.fault('produce', topic='odrers', error='NOT_LEADER_OR_FOLLOWER')")
    return _explained(output, cause="affected no request", fix="Check its filters")


def negative_assertion(directory: Path) -> str:
    output = _pytest(directory, "kafka.assert_not_produced(kafka.topic('bills'))")
    return _explained(output, cause="no client other than the fixtures", fix="Give it kafka.bootstrap_servers")


def simulated_faults(directory: Path) -> str:
    output = _simulate(lambda world: world.inject_faults())
    return _explained(output, cause="comes after 40 simulated seconds", fix="lower every_s")


def simulated_cut(directory: Path) -> str:
    output = _simulate(lambda world: world.universe.network.cut("world", "kafka1"))
    return _explained(output, cause="'kafka1'", fix="'kafka-1'")


def dump_log_verify(directory: Path) -> str:
    (directory / "server.log").write_text("INFO started\n")
    result = CliRunner().invoke(cli, ["dump-log", "--verify", str(directory)])
    assert result.exit_code == 0, result.output
    return _explained(result.output, cause="no records to verify", fix="Give a directory with segments")


def schemas_check_at_level_none(directory: Path) -> str:
    return _explained(_check_schema("orders-value"), cause="is NONE", fix="--set BACKWARD")


def schemas_check_without_versions(directory: Path) -> str:
    return _explained(_check_schema("odrers-value"), cause="has no versions", fix="blumfeld schemas list")


EMPTY_RUNS: dict[str, Callable[[Path], str]] = {
    "audit-in-pytest": audit_in_pytest,
    "audit-as-command": audit_as_command,
    "chaos-in-pytest": chaos_in_pytest,
    "chaos-as-command": chaos_as_command,
    "injected-fault": injected_fault,
    "negative-assertion": negative_assertion,
    "simulated-faults": simulated_faults,
    "simulated-cut": simulated_cut,
    "dump-log-verify": dump_log_verify,
    "schemas-check-at-level-none": schemas_check_at_level_none,
    "schemas-check-without-versions": schemas_check_without_versions,
}
IN_PROCESS = frozenset({"simulated-faults", "simulated-cut", "dump-log-verify"})
"""The runs that start no process. The others need the marker `slow`."""
