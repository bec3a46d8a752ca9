"""Tests when `up -d --node` may ask a supervisor for a start, and how long it waits."""

from __future__ import annotations

import pytest
from click.testing import CliRunner

from blumfeld.cli.commands import up
from blumfeld.launch.running.clusters import read_clusters
from blumfeld.launch.running.node_start import check_can_start, start_node
from blumfeld.launch.running.recorder import Recorder
from blumfeld.launch.running.records import START_REQUEST, Start
from blumfeld.launch.running.stopping import STOP_TIMEOUT_S
from blumfeld.node.errors import StartError
from blumfeld.node.plan import PLAN_FILE
from tests.launch.running.fake_ports import Ports
from tests.launch.running.fake_signals import STEP_S, Signals


def with_stopped_nodes(machine, count, stopped, **fields):
    ports = {node_id: 9091 + node_id for node_id in range(1, count + 1)}
    recorder = Recorder(machine.supervisor("id 7", ports, **fields)).__enter__()
    for node_id in stopped:
        machine.kill(recorder.record.nodes[node_id - 1].process)
        recorder.note_end(node_id, None)
    return recorder


def start(machine, signals, recorder, *events, warn=pytest.fail):
    """Start node 2. The supervisor confirms in the first step of time, and each later step has one of `events`."""
    pending = list(events)

    def step():
        if list(recorder.requests(START_REQUEST)) == [2]:
            recorder.add_child(2, machine.spawn().pid, None)
            return
        event = pending.pop(0) if pending else "nothing"
        if event == "ready":
            recorder.note_ready(2)
        elif event == "exit":
            machine.kill(recorder.record.nodes[1].process)
        elif event == "exit noticed":
            recorder.note_end(2, "exit code 3")
        elif event == "supervisor killed":
            machine.kill(recorder.record.process)
        elif event == "record removed":
            recorder.__exit__()

    signals.on_step = step
    return start_node(recorder.record, 2, warn)


@pytest.fixture
def signals(machine, monkeypatch):
    return Signals(machine, monkeypatch)


@pytest.mark.parametrize(
    ("count", "stopped", "has_quorum"),
    [(2, [2], True), (2, [1, 2], False), (3, [1, 2], True), (3, [1, 2, 3], False), (4, [1, 2, 3], False)],
)
def test_a_start_waits_for_readiness_only_if_a_majority_runs(machine, signals, count, stopped, has_quorum):
    entry = start(machine, signals, with_stopped_nodes(machine, count, stopped), "nothing", "ready")
    assert entry.is_ready == has_quorum
    assert signals.now_s == (3 if has_quorum else 1) * STEP_S


@pytest.mark.parametrize(("stopped", "voters", "has_quorum"), [([1, 2], [1, 2], False), ([1, 2, 3], [2], True)])
def test_only_the_voters_count_toward_that_majority(machine, signals, stopped, voters, has_quorum):
    recorder = with_stopped_nodes(machine, 3, stopped, voters=voters)
    assert start(machine, signals, recorder, "nothing", "ready").is_ready == has_quorum


def test_a_start_after_the_loss_of_all_voters_returns_at_once_with_a_warning(machine, signals):
    recorder, warnings = with_stopped_nodes(machine, 3, [2], voters=[]), []
    assert not start(machine, signals, recorder, warn=warnings.append).is_ready
    assert (signals.now_s, len(warnings)) == (STEP_S, 1)


@pytest.mark.parametrize(
    ("events", "log", "message"),
    [
        ([], "/up.log", "Node 2 is running, but is not ready after 90 s. Its log is /up.log"),
        (["exit", "exit noticed"], None, r"did not start: it has died \(exit code 3\). Its log is in the terminal"),
        (["supervisor killed"], None, "its cluster has stopped"),
        (["record removed"], None, "its cluster has stopped"),
    ],
)
def test_a_start_that_fails_says_why_as_soon_as_that_is_known(machine, signals, events, log, message):
    with pytest.raises(StartError, match=message):
        start(machine, signals, with_stopped_nodes(machine, 3, [2], log=log), *events)
    assert signals.now_s == STEP_S + (len(events) * STEP_S or STOP_TIMEOUT_S)


@pytest.mark.parametrize(
    ("node_id", "version", "owners", "message"),
    [
        (2, "1.0", {9092: "blumfeld"}, None),
        (3, "1.0", {}, "Node 3 does not exist: the in-memory cluster at 127.0.0.1:9092 has the nodes 1, 2"),
        (1, "1.0", {}, "already running. Stop it with `blumfeld down -b 127.0.0.1:9092 --node 1`"),
        (2, None, {}, "Blumfeld 0.9.0 started"),
        (2, "1.0", {9093: "java"}, "because java has its port 9093.* `blumfeld status -b 127.0.0.1:9093`"),
        (2, "1.0", {9093: None}, "because another process has its port 9093"),
    ],
)
def test_only_a_stopped_child_with_free_ports_can_start(machine, monkeypatch, node_id, version, owners, message):
    Ports(monkeypatch).owners.update(owners)
    with_stopped_nodes(machine, 2, [2], version=version)
    if message is None:
        assert check_can_start(read_clusters()[0], node_id).entry.id == node_id
    else:
        with pytest.raises(StartError, match=message):
            check_can_start(read_clusters()[0], node_id)


@pytest.mark.parametrize("lacking", ["", "is not a voter yet"])
def test_a_node_that_is_not_a_full_member_starts_with_a_warning(machine, signals, monkeypatch, lacking):
    Ports(monkeypatch)
    recorder = with_stopped_nodes(machine, 3, [2])

    def step():
        if list(recorder.requests(START_REQUEST)) == [2]:
            recorder.add_child(2, machine.spawn().pid, None)
        else:
            recorder.note_ready(2, lacking)

    signals.on_step = step
    result = CliRunner().invoke(up.command, ["-d", "--node", "2"])
    warnings = [f"Warning: node 2 {lacking}"] if lacking else []
    assert (result.exit_code, [line.partition(". ")[0] for line in result.stderr.splitlines()]) == (0, warnings)


def test_a_node_that_waits_for_a_majority_starts_without_a_warning(machine, signals, monkeypatch):
    Ports(monkeypatch)
    recorder = with_stopped_nodes(machine, 5, [2, 3, 4, 5])

    def step():
        for node_id in recorder.requests(START_REQUEST):
            recorder.add_child(node_id, machine.spawn().pid, None)
            recorder.note_ready(node_id, "is still starting", is_ready=False)

    signals.on_step = step
    result = CliRunner().invoke(up.command, ["-d", "--node", "2"])
    assert (result.exit_code, "waits until a majority" in result.stdout, result.stderr) == (0, True, "")


def test_what_a_node_lacks_is_written_only_if_it_changes_and_ends_with_its_process(machine, monkeypatch):
    recorder, written = with_stopped_nodes(machine, 3, []), []
    monkeypatch.setattr("blumfeld.launch.running.recorder.write_privately", lambda *_: written.append(lacks()))

    def lacks():
        return recorder.record.nodes[1].lacking

    for lacking in "is copying", "is copying", "", "", "is copying":
        recorder.note_ready(2, lacking)
    recorder.add_child(2, machine.spawn().pid, None)
    assert written == ["is copying", "", "is copying", ""]


OTHER_PROJECTS = {
    "none": [],
    "node 2 runs": [{}],
    "no node 2": [{"ports": {1: 7001, 3: 7003}}],
    "its port is taken": [{"is_down": True, "is_taken": True}],
    "0.9.0 started it": [{"is_down": True, "version": None}],
    "several": [{}, {"ports": {1: 7101, 2: 7102}, "is_down": True, "version": None}],
}


@pytest.mark.parametrize("options", [[], ["--registry"], ["--port", "1"], ["--data", "missing"]])
@pytest.mark.parametrize("others", OTHER_PROJECTS)
@pytest.mark.parametrize("has_died", [False, True])
def test_an_error_names_the_cluster_that_lacks_the_node_and_stops_no_other(
    machine, monkeypatch, tmp_path, has_died, others, options
):
    owners = Ports(monkeypatch).owners
    for index, other in enumerate(OTHER_PROJECTS[others]):
        ports = other.get("ports", {1: 7001, 2: 7002})
        record = machine.save(machine.supervisor(f"other {index}", ports, version=other.get("version", "1.0")))
        if other.get("is_down"):
            machine.kill(record.nodes[1].process)
        if other.get("is_taken"):
            owners[7002] = "blumfeld"
    (tmp_path / PLAN_FILE).touch()
    start = Start(["--data", str(tmp_path)], {})
    shop = machine.save(machine.supervisor(f"id {tmp_path}", {1: 9092, 2: 9093}, start=start))
    machine.kill(shop.nodes[1].process, *([shop.process, shop.nodes[0].process] if has_died else []))
    if "--data" in options:
        monkeypatch.setattr("blumfeld.launch.node_process.interpreter.prepare", lambda: None)
    result = CliRunner().invoke(up.command, [*([] if "--data" in options else ["-d"]), "--node", "2", *options])
    command = f"`blumfeld up -d --data {tmp_path}{'' if has_died else ' --node 2'}`"
    assert (result.exit_code in (1, 2), command in result.output) == (True, True), result.output
    assert "blumfeld down" not in result.output
    assert "Stop " not in result.output


def test_of_several_clusters_only_those_that_lack_the_node_get_a_command(machine):
    machine.save(machine.supervisor("other 1", {1: 7001, 2: 7002}))
    with_stopped_nodes(machine, 3, [2])
    result = CliRunner().invoke(up.command, ["-d", "--node", "2"])
    assert (result.exit_code, result.output.split("`")[1::2]) == (2, ["blumfeld up -d --node 2 --port 9093"])
