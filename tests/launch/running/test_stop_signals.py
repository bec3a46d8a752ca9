"""Tests which processes `down` signals, in which order, and for which it waits."""

from __future__ import annotations

import pytest

from blumfeld.env.disk import RealDisk
from blumfeld.launch.running.clusters import read_clusters
from blumfeld.launch.running.recorder import Recorder
from blumfeld.launch.running.records import STOP_REQUEST, read_record, record_path, records_directory
from blumfeld.launch.running.selection import NotRecorded
from blumfeld.launch.running.stopping import STOP_TIMEOUT_S, StopError, stop_cluster, stop_node
from blumfeld.storage.directories.checkpoint import LOCK
from tests.launch.running.fake_signals import Signals

PORTS = {1: 9092, 2: 9093}
both_ways = pytest.mark.parametrize("kill", [False, True])


@pytest.fixture
def signals(machine, monkeypatch):
    return Signals(machine, monkeypatch)


def ending(processes, kill):
    return [(process.pid, name) for process in processes for name in ("SIGKILL" if kill else "SIGTERM", "SIGCONT")]


def supervise(machine, signals, key="id 7"):
    """Return the recorder of a supervisor, and its children."""
    recorder = Recorder(machine.supervisor(key, PORTS)).__enter__()
    children = signals.children[recorder.record.process.pid] = [node.process for node in recorder.record.nodes]
    return recorder, children


def states():
    return [node.state for cluster in read_clusters() for node in cluster.nodes]


@both_ways
def test_the_children_of_a_supervisor_are_awaited_but_signalled_only_to_kill_them(machine, signals, kill):
    recorder, children = supervise(machine, signals)
    own, stopping_seen = recorder.record.process, []
    signals.children[own.pid] = [*children, registry := machine.spawn()]
    signals.on_step = lambda: stopping_seen.append(recorder.is_cluster_stopping)
    assert not recorder.is_cluster_stopping
    assert stop_cluster(read_clusters()[0], kill=kill) == [1, 2]
    assert signals.sent == ending([own, *children] if kill else [own], kill)
    assert (recorder.record.is_running, registry.is_running, stopping_seen) == (False, False, [True, True])
    assert list(records_directory().iterdir()) == []


def test_the_children_of_a_dead_supervisor_are_signalled(machine, signals):
    recorder, (first, second) = supervise(machine, signals)
    machine.kill(recorder.record.process, first)
    assert stop_cluster(read_clusters()[0], kill=False) == [2]
    assert signals.sent == ending([second], kill=False)


def test_a_supervisor_is_signalled_before_the_other_processes(machine, signals):
    separate = machine.save(machine.node("id /shop", 3))
    recorder, _ = supervise(machine, signals, "id /shop")
    assert stop_cluster(read_clusters()[0], kill=False) == [1, 2, 3]
    assert signals.sent == ending([recorder.record.process, separate.process], kill=False)


@both_ways
def test_a_process_that_does_not_exit_is_named_and_keeps_its_record(machine, signals, kill):
    _, stuck = (machine.save(machine.node("id /shop", node_id, ports=PORTS)).process for node_id in PORTS)
    signals.stuck.add(stuck)
    with pytest.raises(StopError, match=f"The processes {stuck.pid} are still running") as raised:
        stop_cluster(read_clusters()[0], kill=kill)
    assert ("Add --kill" in str(raised.value), signals.now_s) == (not kill, STOP_TIMEOUT_S)
    assert states() == ["stopped", "running"]


@pytest.mark.parametrize("had_died", [False, True])
def test_a_node_that_the_supervisor_kills_makes_the_stop_fail(machine, signals, had_died):
    recorder, (_, second) = supervise(machine, signals)
    if had_died:
        machine.kill(second)

    def record_the_kill():
        signals.on_step = lambda: None
        recorder.note_end(1, None)
        recorder.note_own_end("killed")
        recorder.__exit__()

    signals.on_step = record_the_kill
    if had_died:
        assert stop_cluster(read_clusters()[0], kill=False) == [1]
    else:
        with pytest.raises(StopError, match=r"not cleanly:\n  node 2: killed$"):
            stop_cluster(read_clusters()[0], kill=False)
    assert list(records_directory().iterdir()) == []


@pytest.mark.parametrize(
    ("limit", "took_s", "kill", "is_warned"),
    [
        ({}, 27, False, False),
        ({}, 36, False, True),
        ({}, 36, True, False),
        ({"stop_timeout_s": 600}, 81, False, False),
    ],
)
def test_a_stop_warns_if_an_earlier_supervisor_may_have_killed_a_node(machine, signals, limit, took_s, kill, is_warned):
    recorder, (slow, _) = supervise(machine, signals)
    recorder.update(**limit)
    signals.stuck.add(slow)
    signals.on_step = lambda: signals.now_s >= took_s and machine.kill(slow)
    warnings = []
    assert stop_cluster(read_clusters()[0], kill=kill, warn=warnings.append) == [1, 2]
    assert ["waits only 30 s" in warning for warning in warnings] == [True] * is_warned


@both_ways
def test_a_child_is_signalled_only_after_its_supervisor_has_confirmed(machine, signals, kill):
    recorder, children = supervise(machine, signals)

    def confirm():
        for node_id in recorder.requests(STOP_REQUEST):
            recorder.note_end(node_id, None)
            signals.sent.append((node_id, "confirmed"))

    signals.on_step = confirm
    assert stop_node(read_clusters()[0], 2, kill=kill) == [2]
    assert signals.sent == [(recorder.record.process.pid, "SIGCONT"), (2, "confirmed"), *ending(children[1:], kill)]
    assert states() == ["running", "stopped"]
    assert stop_node(read_clusters()[0], 2, kill=kill) == []


@pytest.mark.parametrize("does_exit", [False, True])
def test_a_child_is_left_running_while_its_supervisor_does_not_respond(machine, signals, does_exit):
    recorder, children = supervise(machine, signals)
    own = recorder.record.process
    if does_exit:
        signals.on_step = lambda: own.is_running and machine.kill(own)
        assert stop_node(read_clusters()[0], 1, kill=False) == [1]
    else:
        with pytest.raises(StopError, match="Node 1 was left as it is"):
            stop_node(read_clusters()[0], 1, kill=False)
    assert [child.is_running for child in children] == [not does_exit, True]
    assert list(recorder.requests(STOP_REQUEST)) == []


def test_a_supervisor_is_not_asked_about_a_node_that_is_not_its_child(machine, signals):
    supervise(machine, signals, "id /shop")
    separate = machine.save(machine.node("id /shop", 3))
    machine.save(machine.node("other 8", 3))
    cluster = next(cluster for cluster in read_clusters() if cluster.supervisor)
    assert stop_node(cluster, 3, kill=False) == [3]
    assert signals.sent == ending([separate.process], kill=False)


@pytest.mark.parametrize(("key", "is_refused"), [("id 7", True), ("id ['1@127.0.0.1:9092']", False)])
def test_an_unknown_node_is_an_error_only_if_all_nodes_are_known(machine, signals, key, is_refused):
    machine.save(machine.node(key))
    if is_refused:
        with pytest.raises(StopError, match=r"Node 5 does not exist: this cluster has the nodes 1$"):
            stop_node(read_clusters()[0], 5, kill=False)
    else:
        assert stop_node(read_clusters()[0], 5, kill=False) == []
    assert signals.sent == []


@pytest.mark.usefixtures("signals")
@pytest.mark.parametrize("node_id", [None, 2])
def test_a_process_without_a_record_that_holds_the_data_is_reported(machine, tmp_path, node_id):
    (directory := tmp_path / "2").mkdir()
    machine.save(machine.node("id /shop", ports=PORTS, directories=[str(tmp_path), str(directory)]))
    cluster, lock = read_clusters()[0], RealDisk().lock(str(directory / LOCK))
    with pytest.raises(NotRecorded, match="Another process is still running"):
        stop_node(cluster, node_id, kill=False) if node_id else stop_cluster(cluster, kill=False)
    lock.release()


@pytest.mark.usefixtures("signals")
@both_ways
def test_a_stop_of_one_node_changes_only_the_record_of_its_process(machine, kill):
    stopped, other = (machine.save(machine.node("id /shop", node_id, ports=PORTS)) for node_id in PORTS)
    assert stop_node(read_clusters()[0], 1, kill=kill) == [1]
    assert states() == ["stopped", "running"]
    assert [read_record(record_path(record.process)) for record in (stopped, other)] == [None, other]
