"""Tests which cluster an address or a data directory selects."""

from __future__ import annotations

import os
import socket
from unittest.mock import Mock

import psutil
import pytest

from blumfeld.env.disk import RealDisk
from blumfeld.launch.running import selection
from blumfeld.launch.running.clusters import read_clusters
from blumfeld.launch.running.selection import NotRecorded, SelectionError, find_by_address, find_by_data
from blumfeld.node.ports import bind_error
from blumfeld.storage.directories.checkpoint import LOCK
from tests.launch.running.fake_ports import Ports
from tests.launch.running.fake_records import HOST


@pytest.fixture
def ports(monkeypatch):
    return Ports(monkeypatch)


def outcome(find, argument):
    """Return the ID of the selected cluster, None, or the error message."""
    try:
        cluster = find(read_clusters(), argument)
    except SelectionError as error:
        return f"{'not recorded: ' * isinstance(error, NotRecorded)}{str(error).partition('. ')[0]}"
    return cluster and cluster.records[0].cluster_id


@pytest.mark.parametrize(
    ("asked", "expected"),
    [
        ([1], "first"),
        ([2], "second"),
        ([3], "first"),
        ([4], "dead"),
        ([9], None),
        ([9, 1, 3], "first"),
        ([4, 2], "second"),
        ([1, 2], "more than one cluster matches (127.0.0.1:1 and 127.0.0.1:2)"),
        ([5], "not recorded: 127.0.0.1:5 belongs to java"),
        ([1, 6], "not recorded: 127.0.0.1:6 belongs to another process"),
        ([7], "not recorded: 127.0.0.1:7 belongs to another process"),
    ],
)
def test_an_address_selects_its_running_node_or_else_a_cluster_that_has_left_it_free(machine, ports, asked, expected):
    machine.kill(machine.save(machine.node("dead 7", ports={1: 4, 2: 1, 3: 3})).process)
    machine.save(machine.node("first 8", ports={1: 1, 2: 2, 3: 3, 4: 5, 5: 1}))
    machine.save(machine.node("second 9", ports={1: 2}))
    ports.owners.update({1: "blumfeld", 2: "blumfeld", 5: "java", 6: None})
    ports.forwarded.add(7)
    assert outcome(find_by_address, [(HOST, port) for port in asked]) == expected


@pytest.mark.usefixtures("machine", "ports")
def test_an_address_of_another_machine_is_refused():
    assert outcome(find_by_address, [("127.0.0.2", 1)]) == "127.0.0.2:1 is not an address of this machine"


@pytest.mark.parametrize("asked", [1, 2])
def test_the_directory_of_any_node_selects_its_cluster(machine, asked):
    for node_id in 1, 2:
        record = machine.save(machine.node("id ['1@127.0.0.1:9092']", node_id, directories=[f"/node-{node_id}"]))
    machine.kill(record.process)
    assert outcome(find_by_data, f"/node-{asked}") == "id"


@pytest.mark.parametrize("locked", [None, ".", "1"])
@pytest.mark.parametrize("state", ["running", "died", None])
def test_a_locked_directory_must_belong_to_a_running_cluster(machine, tmp_path, state, locked):
    (data := tmp_path.resolve() / "data").joinpath("1").mkdir(parents=True)
    (link := tmp_path / "link").symlink_to(data)
    if state is not None:
        record = machine.save(machine.node(f"id {data}"))
        if state == "died":
            machine.kill(record.process)
    lock = RealDisk().lock(str(data / (locked or "..") / LOCK))
    found = outcome(find_by_data, str(link))
    lock.release()
    if locked and state != "running":
        assert found == f"not recorded: Another process is still running on {data / locked}"
    else:
        assert found == (state and "id")


@pytest.mark.quick_sample(one_in=4)
@pytest.mark.skipif(bind_error("::1", 0) is not None, reason="needs IPv6")
@pytest.mark.parametrize(
    ("is_running", "owner", "expected"),
    [
        (True, "node", "shop"),
        (True, "other", "not recorded"),
        (True, None, "None"),
        (False, "other", "not recorded"),
        (False, None, "shop"),
    ],
)
def test_the_ipv6_loopback_selects_a_running_node_only_if_it_listens_there(
    machine, monkeypatch, is_running, owner, expected
):
    listens_at = selection._listens_at
    monkeypatch.setattr(selection, "_listens_at", lambda _, at: owner != "other" and listens_at(os.getpid(), at))
    with socket.create_server(("::1", 0), family=socket.AF_INET6) as listener:
        port = listener.getsockname()[1]
        record = machine.save(machine.node("shop 7", ports={1: port}))
        if not is_running:
            machine.kill(record.process)
        if owner is None:
            listener.close()
        assert str(outcome(find_by_address, [("::1", port)])).startswith(expected)


@pytest.mark.parametrize("used", [HOST, "::1"])
def test_another_process_at_any_address_of_a_name_is_reported(machine, ports, monkeypatch, used):
    monkeypatch.setattr(selection, "local_hosts", lambda _: {HOST, "::1"})
    monkeypatch.setattr(selection, "is_in_use", lambda host, _: host == used)
    assert outcome(find_by_address, [("localhost", 1)]) == "not recorded: localhost:1 belongs to another process"


@pytest.mark.parametrize(("port", "listens"), [(1, False), (2, True), (3, True), (4, False)])
def test_a_node_has_the_address_of_each_listening_socket(monkeypatch, port, listens):
    states = {1: psutil.CONN_ESTABLISHED, 2: psutil.CONN_LISTEN, 3: psutil.CONN_LISTEN}
    sockets = Mock(return_value=[Mock(status=state, laddr=("::1", each)) for each, state in states.items()])
    monkeypatch.setattr(psutil, "Process", lambda _: Mock(net_connections=sockets, connections=sockets))
    assert selection._listens_at(7, ("::1", port)) == listens


@pytest.mark.parametrize(("asked", "expected"), [(HOST, "four"), ("::1", "six")])
def test_stopped_clusters_with_one_port_are_selected_by_their_own_hosts(machine, ports, monkeypatch, asked, expected):
    for module in "clusters", "selection":
        monkeypatch.setattr(f"blumfeld.launch.running.{module}.bind_error", lambda *_: None)
    for key, host in ("four 7", HOST), ("six 8", "::1"):
        monkeypatch.setattr("tests.launch.running.fake_records.HOST", host)
        machine.kill(machine.save(machine.node(key, ports={1: 1})).process)
    assert outcome(find_by_address, [(asked, 1)]) == expected
