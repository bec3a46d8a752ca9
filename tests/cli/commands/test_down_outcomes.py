"""What `blumfeld down` stops and reports, and which cluster it and `blumfeld logs` select. No process is involved."""

from __future__ import annotations

import os
import shlex
from itertools import product

import pytest
from click.testing import CliRunner

from blumfeld.cli.main import cli
from blumfeld.launch.running import selection, stopping
from blumfeld.launch.running.clusters import RUNNING
from blumfeld.launch.running.records import read_all_records
from blumfeld.launch.running.selection import NotRecorded
from blumfeld.launch.running.stopping import StopError
from tests.launch.running.fake_records import Machine

pytestmark = pytest.mark.skipif(os.name != "posix", reason="Windows has no records")

FIRST, SECOND = "-b 127.0.0.1:7001", "-b 127.0.0.1:7011"


class Clusters:
    """The clusters `first`, with two nodes, and `second`, with one. `errors` has what their stops raise."""

    def __init__(self, home, patch):
        self.machine, self.stops, self.errors, self.warnings = Machine(home, patch), [], {}, []
        self.first = self.machine.save(self.machine.supervisor(f"first {home.resolve()}/first", {1: 7001, 2: 7002}))
        self.second = self.machine.save(self.machine.node(f"second {home.resolve()}/second", ports={1: 7011}))
        patch.setattr(stopping, "stop_cluster", self._stop_cluster)
        patch.setattr(stopping, "stop_node", self._stop_node)
        patch.setattr(selection, "is_in_use", lambda host, port: port == 7099)
        patch.setattr(selection, "port_owner", lambda port: "nginx")
        patch.setenv("KAFKA_BOOTSTRAP_SERVERS", "127.0.0.1:7001")
        patch.delenv("BLUMFELD_BOOTSTRAP", raising=False)
        patch.chdir(home)

    def _stop_cluster(self, cluster, *, kill, warn):
        for text in self.warnings:
            warn(text)
        return self._stop(cluster, None, kill)

    def _stop_node(self, cluster, node_id, *, kill):
        assert node_id is not None
        return self._stop(cluster, node_id, kill)

    def _stop(self, cluster, node_id, kill):
        name = cluster.records[0].cluster_id
        self.stops.append((name, node_id, kill))
        if name in self.errors:
            raise self.errors[name]
        return [node.entry.id for node in cluster.nodes if node.state == RUNNING and node_id in (None, node.entry.id)]


@pytest.fixture
def clusters(tmp_path, monkeypatch):
    return Clusters(tmp_path, monkeypatch)


def run(line):
    return CliRunner().invoke(cli, shlex.split(line), catch_exceptions=False)


@pytest.mark.parametrize(
    ("options", "stop", "code", "message"),
    [
        ("", ("first", None, False), 0, "Stopped nodes 1, 2\n"),
        (f"{SECOND} --kill", ("second", None, True), 0, "Killed node 1\n"),
        ("--data second", ("second", None, False), 0, "Stopped node 1\n"),
        ("--data first --node 2 --kill", ("first", 2, True), 0, "Killed node 2\n"),
        ("--node 0", ("first", 0, False), 0, "Node 0 is not running\n"),
        ("--data third", None, 0, "No cluster is running in third\n"),
        ("-b 127.0.0.1:7021", None, 0, "No cluster is running at 127.0.0.1:7021\n"),
        ("-b 127.0.0.1:7099", None, 1, "belongs to nginx. `blumfeld down` stops only"),
        ("-b 127.0.0.1:7001,127.0.0.1:7011", None, 1, "Nothing was stopped: more than one cluster"),
        (f"--data first {FIRST}", None, 2, "both select a cluster"),
        ("--all --data first", None, 2, "cannot be combined"),
        ("--all --node 0", None, 2, "cannot be combined"),
        (f"--all {FIRST}", None, 2, "cannot be combined"),
    ],
)
def test_down_stops_only_what_its_options_select(clusters, options, stop, code, message):
    result = run(f"down {options}")
    assert (clusters.stops, result.exit_code) == ([stop] if stop else [], code), result.output
    assert message in result.stderr if code else result.stdout == message


@pytest.mark.parametrize(
    ("first", "second"), list(product([None, StopError("stuck")], [None, NotRecorded("locked"), OSError("denied")]))
)
def test_down_all_tries_each_cluster_and_reports_each_failure(clusters, first, second):
    clusters.errors = {name: error for name, error in (("first", first), ("second", second)) if error}
    result = run("down --all --kill")
    assert clusters.stops == [("first", None, True), ("second", None, True)]
    assert (result.exit_code, len(result.stdout.splitlines())) == (int(bool(clusters.errors)), 2 - len(clusters.errors))
    for port, error in (7002, first), (7011, second):
        assert f"{port}: {error}" in result.stderr if error else f"{port}: Killed" in result.stdout


@pytest.mark.parametrize(("options", "count"), [("", 1), ("--all", 2)])
def test_down_prints_the_warning_of_each_stopped_cluster_and_succeeds(clusters, options, count):
    clusters.warnings = ["a node may have been killed"]
    result = run(f"down {options}")
    assert (result.exit_code, result.stderr) == (0, "Warning: a node may have been killed\n" * count)


@pytest.mark.parametrize("options", ["", "--all"])
def test_down_removes_what_a_killed_process_has_left(clusters, tmp_path, options):
    (tmp_path / "files").mkdir()
    record = clusters.machine.node("third 3", ports={1: 7021}, log=None, temp_directories=[str(tmp_path / "files")])
    clusters.machine.kill(clusters.machine.save(record).process)
    assert run(f"down {options}").exit_code == 0
    assert (read_all_records(), (tmp_path / "files").exists()) == ([clusters.first, clusters.second], False)


def test_down_reports_a_supervisor_without_nodes_and_an_empty_machine(clusters):
    clusters.machine.kill(*(node.process for node in clusters.first.nodes), clusters.second.process)
    assert run("down").stdout == "Stopped the supervisor; no node was running\n"
    assert "No cluster" not in run("down --all").stdout
    clusters.machine.kill(clusters.first.process)
    assert run("down --all").stdout == "No cluster is running\n"


@pytest.mark.parametrize(
    ("options", "selected"), [("", "first"), (SECOND, "second"), ("--data first", "first"), ("--data second", "second")]
)
def test_logs_selects_the_same_cluster_as_down(clusters, options, selected):
    assert run(f"logs {options}").stdout == f"first\nlast of {getattr(clusters, selected).process.pid}\n"


@pytest.mark.parametrize("node_id", [1, 2])
@pytest.mark.parametrize("option", ["-b 127.0.0.1:702{}", "--data node-{}"])
def test_a_stopped_node_that_was_configured_alone_selects_no_running_peer(clusters, tmp_path, option, node_id):
    machine, key = clusters.machine, "third ['1@127.0.0.1:7029']"
    for number in 1, 2:
        directories = [str(tmp_path.resolve() / f"node-{number}")]
        record = machine.save(machine.node(key, number, ports={number: 7020 + number}, directories=directories))
    machine.kill(record.process)
    assert run(f"down {option.format(node_id)}").exit_code == 0
    assert clusters.stops == ([("third", None, False)] if node_id == 1 else [])


@pytest.mark.parametrize(
    ("options", "has_died", "is_warned"),
    [
        ("--node 2", False, True),
        ("--node 2 --kill", False, True),
        ("--node 2", True, False),
        ("--node 1", False, False),
        ("--node 3", False, False),
        ("", False, False),
    ],
)
def test_the_stop_of_a_node_warns_while_another_one_is_copying(clusters, options, has_died, is_warned):
    copying, other = clusters.first.nodes
    clusters.machine.save(clusters.first._replace(nodes=[copying._replace(lacking="is still copying"), other]))
    if has_died:
        clusters.machine.kill(copying.process)
    result = run(f"down {options}")
    warning = "Warning: node 1 is still copying, so stopping node 2 can lose records.\n"
    assert (result.exit_code, result.stderr, len(clusters.stops)) == (0, warning * is_warned, 1)
