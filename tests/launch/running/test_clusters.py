"""Tests which records form a cluster, the state of its nodes, and when its files are removed."""

from __future__ import annotations

import os
from itertools import compress, product
from pathlib import Path

import pytest

from blumfeld.launch.running import cleanup, stopping
from blumfeld.launch.running.clusters import read_clusters
from blumfeld.launch.running.recorder import Recorder
from blumfeld.launch.running.records import CLUSTER_STOP, record_path, records_directory
from blumfeld.launch.running.reuse import find_displaced, find_replaced
from blumfeld.launch.running.selection import find_by_data

PORTS = {1: 9092, 2: 9093}


def states():
    return [(cluster.state, [node.state for node in cluster.nodes]) for cluster in read_clusters()]


def files():
    return sorted(path.name for path in records_directory().iterdir())


@pytest.mark.parametrize(
    ("first_key", "second_key", "is_one_cluster"),
    [
        ("id 7", "id ['127.0.0.1:9092']", True),
        ("id /shop", "id ['1@localhost:9092', '2@localhost:9093']", True),
        ("id ['127.0.0.1:1', '[::1]:2']", "id ['3@[::1]:2']", True),
        ("id 7", "other ['127.0.0.1:9092']", False),
        ("id 7", "id ['127.0.0.1:9094']", False),
        ("id 7", "id ['127.0.0.2:9092']", False),
        ("id /shop", "id /copy", False),
    ],
)
def test_nodes_with_the_same_cluster_id_and_a_common_controller_form_a_cluster(
    machine, first_key, second_key, is_one_cluster
):
    machine.save(machine.node(first_key, 1), as_0_9_0=True)
    machine.save(machine.node(second_key, 2))
    assert [len(cluster.nodes) for cluster in read_clusters()] == ([2] if is_one_cluster else [1, 1])


def test_a_node_can_be_linked_through_another(machine):
    for node_id, key in enumerate(["id 7", "id ['127.0.0.1:9094']", "id ['127.0.0.1:9092']"], start=1):
        machine.save(machine.node(key, node_id))
    assert states() == [("running", ["running"] * 3)]


@pytest.mark.parametrize(("cause", "state"), [(None, "stopped"), ("killed by SIGKILL", "died")])
def test_a_supervisor_records_why_a_child_has_ended(machine, cause, state):
    with Recorder(machine.supervisor("id 7", PORTS)) as recorder:
        machine.kill(recorder.record.nodes[0].process)
        assert states() == [("running", ["unknown", "running"])]
        recorder.note_end(1, cause)
        assert states() == [("running", [state, "running"])]
        recorder.add_child(1, machine.spawn().pid, None)
        assert states() == [("running", ["running", "running"])]


def test_the_end_of_a_replacement_supersedes_that_of_the_child(machine):
    with Recorder(machine.supervisor("id /shop", PORTS)) as supervisor:
        machine.kill(supervisor.record.nodes[0].process)
        supervisor.note_end(1, "killed by SIGKILL")
        with Recorder(replacement := machine.node("id /shop", 1, ports=PORTS)):
            assert states() == [("running", ["running", "running"])]
        machine.kill(replacement.process)
        cleanup.remove_leftovers()
        assert states() == [("running", ["stopped", "running"])]
        assert read_clusters()[0].logs == [supervisor.record.log, replacement.log]


@pytest.mark.parametrize("is_background", [True, False])
@pytest.mark.parametrize("end", ["request", "fault", "SIGKILL", "down --kill"])
def test_only_a_background_cluster_that_has_died_keeps_a_record(machine, end, is_background):
    recorder = Recorder(machine.node("id 7", **({} if is_background else {"log": None}))).__enter__()
    if end == "fault":
        recorder.note_own_end("the disk is full")
    if end in ("request", "fault"):
        recorder.__exit__()
    if end == "down --kill":
        record_path(recorder.record.process, CLUSTER_STOP).touch()
    machine.kill(recorder.record.process)
    has_died = is_background and end in ("fault", "SIGKILL")
    assert states() == [("died", ["died"])] * has_died
    cleanup.remove_leftovers()
    assert states() == [("died", ["died"])] * has_died
    assert files() == [f"ended-{recorder.record.process.name}"] * has_died
    if has_died:
        assert read_clusters()[0].nodes[0].cause == ("the disk is full" if end == "fault" else None)
        os.remove(recorder.record.log)
        cleanup.remove_leftovers()
        assert files() == []


def test_a_cluster_whose_last_process_stops_on_request_has_not_died(machine):
    machine.kill(machine.save(machine.node("id /shop", 1, ports=PORTS)).process)
    with Recorder(last := machine.node("id /shop", 2, ports=PORTS)):
        assert states() == [("running", ["died", "running"])]
    machine.kill(last.process)
    assert states() == []


def test_a_cluster_whose_last_processes_stop_together_has_not_died(machine):
    ports = {**PORTS, 3: 9094}
    first, second, third = (machine.save(machine.node("id /shop", node_id, ports=ports)) for node_id in ports)
    machine.kill(first.process)
    with Recorder(second), Recorder(third):
        pass
    machine.kill(second.process, third.process)
    assert states() == []


@pytest.mark.parametrize("node_ids", [[2], [2, 3]])
def test_a_cluster_whose_last_node_is_killed_on_request_has_not_died(machine, monkeypatch, node_ids):
    monkeypatch.setattr(stopping, "_end", lambda processes, kill: machine.kill(*processes))
    ports = {**PORTS, 3: 9094}
    first, *_ = (machine.save(machine.node("id /shop", node_id, ports=ports)) for node_id in ports)
    machine.kill(first.process)
    for node_id in node_ids:
        stopping.stop_node(read_clusters()[0], node_id, kill=True)
    assert states() == ([] if 3 in node_ids else [("running", ["died", "stopped", "running"])])


def test_the_data_of_a_dead_node_does_not_select_a_separate_cluster_with_the_same_quorum(machine):
    key = "id ['1@localhost:0']"
    dead, _ = (machine.save(machine.node(key, ports={1: port}, directories=[f"/{port}"])) for port in PORTS.values())
    machine.kill(dead.process)
    assert find_by_data(read_clusters(), "/9092") is None
    assert find_by_data(read_clusters(), "/9093").state == "running"


def test_reading_removes_nothing(machine):
    machine.kill(machine.save(machine.node("id 7", log=None)).process)
    before = files()
    with Recorder(machine.node("other 8")) as recorder:
        assert (recorder.peers(), len(read_clusters())) == ([], 1)
    assert files() == before


def test_temporary_files_are_removed_after_their_process_even_without_a_record(machine, tmp_path):
    own = machine.spawn(os.getpid())
    unrecorded = Path(cleanup.recorded_temp_directory())
    (recorded := tmp_path / "of-0.9.0").mkdir()
    earlier = machine.save(machine.node("id 7", temp_directories=[str(recorded)]), as_0_9_0=True)
    cleanup.remove_leftovers()
    assert (unrecorded.parent, unrecorded.exists(), recorded.exists()) == (records_directory(), True, True)
    machine.kill(own, earlier.process)
    machine.spawn(own.pid)
    cleanup.remove_leftovers()
    assert (unrecorded.exists(), recorded.exists()) == (False, False)


@pytest.mark.parametrize("killed", list(product([False, True], repeat=3)), ids=str)
def test_the_files_of_a_supervisor_stay_while_it_or_one_of_its_nodes_runs(machine, killed):
    record = machine.supervisor("id 7", PORTS)
    (directory := records_directory() / f"files-{record.process.name}-abc").mkdir()
    machine.save(record._replace(temp_directories=[str(directory)]))
    machine.kill(*compress([record.process, *(node.process for node in record.nodes)], killed))
    cleanup.remove_leftovers()
    assert directory.exists() == (not all(killed))


@pytest.mark.parametrize("name", ["two words", "Jürgen", "a*"])
def test_temporary_files_avoid_a_path_that_needs_quotes_or_escapes(machine, monkeypatch, tmp_path, name):
    machine.spawn(os.getpid())
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / name))
    assert name in str(records_directory())
    os.rmdir(directory := cleanup.recorded_temp_directory())
    assert name not in directory


def test_forgetting_a_cluster_spares_a_process_that_has_reused_its_id(machine):
    dead = machine.save(machine.node("id 7"))
    machine.kill(dead.process)
    cleanup.remove_leftovers()
    machine.save(machine.node("other 8")._replace(process=machine.spawn(dead.process.pid)))
    cleanup.forget([dead])
    assert files() == [f"{dead.process.pid}.json"]


@pytest.mark.parametrize(
    ("key", "port", "is_replaced"), [("new 8", 9092, True), ("new /shop", 1, True), ("new /other", 1, False)]
)
def test_a_start_replaces_the_dead_cluster_whose_port_or_data_it_reuses(machine, key, port, is_replaced):
    dead = machine.save(machine.node("id /shop"))
    machine.kill(dead.process)
    assert find_replaced(machine.node(key, ports={1: port}), read_clusters()) == [dead] * is_replaced


@pytest.mark.parametrize(("key", "is_separate"), [("new 8", True), ("id /shop", False)])
def test_only_a_separate_cluster_displaces_a_stopped_node(machine, key, is_separate):
    first, second = (machine.save(machine.node("id /shop", node_id, ports=PORTS)) for node_id in PORTS)
    machine.kill(first.process)
    own, clusters = machine.node(key, 1), read_clusters()
    assert [node.entry.id for _, node, _ in find_displaced(own, clusters)] == [1] * is_separate
    assert find_replaced(own, clusters) == [first] * (not is_separate)
    assert second.is_running
