"""Tests which starts are refused because their data or ports are in use."""

from __future__ import annotations

import errno

import pytest

from blumfeld.launch.running import conflicts
from blumfeld.launch.running.conflicts import check_not_running, check_ports_free, format_address
from blumfeld.launch.running.records import NodeRecord
from blumfeld.node.errors import StartError
from blumfeld.node.plan import META_PROPERTIES
from tests.launch.running.fake_ports import Ports

PORTS = {1: 9092, 2: 9093}


@pytest.fixture
def ports(monkeypatch):
    return Ports(monkeypatch)


def refusal(check, *arguments):
    try:
        check(*arguments)
    except StartError as error:
        return str(error)
    return None


@pytest.mark.parametrize(
    ("data", "node_id", "expected"),
    [
        ("/shop", None, "The cluster in /shop is already running"),
        ("/shop", 1, "Node 1 of /shop is already running. Stop it with `blumfeld down --data /shop --node 1`"),
        ("/shop", 2, None),
        ("/shop", 3, None),
        ("/new", None, None),
        ("/new", 1, None),
    ],
)
def test_data_is_in_use_only_by_the_nodes_that_run_on_it(machine, data, node_id, expected):
    others = [machine.node("other /other", 2), machine.node("id /shop", 1, ports=PORTS)]
    message = refusal(check_not_running, machine.node(f"id {data}"), others, node_id, lambda record: [])
    assert message is None if expected is None else message.startswith(expected)


@pytest.mark.parametrize("busy", [1, 2, None])
@pytest.mark.parametrize("node_id", [1, 2, None])
def test_only_the_ports_of_the_starting_nodes_must_be_free(machine, ports, node_id, busy):
    ports.owners[PORTS.get(busy, 9999)] = "java"
    message = refusal(check_ports_free, machine.supervisor("id 7", PORTS), node_id)
    if busy is not None and node_id in (None, busy):
        assert message.startswith(f"Port {PORTS[busy]} on 127.0.0.1 is in use by java")
    else:
        assert message is None


@pytest.mark.usefixtures("ports")
def test_other_errors_of_a_bind_are_left_to_the_node(machine):
    assert refusal(check_ports_free, machine.node("id 7", nodes=[NodeRecord(1, [("elsewhere", 9092)])]), None) is None


@pytest.mark.parametrize("has_records", [True, False])
@pytest.mark.parametrize("has_data", [True, False])
@pytest.mark.parametrize(("owner", "may_be_ours"), [("blumfeld (pid 7)", True), (None, True), ("java (pid 7)", False)])
def test_a_busy_port_gets_only_the_advice_that_can_help(
    machine, ports, monkeypatch, tmp_path, owner, may_be_ours, has_data, has_records
):
    monkeypatch.setattr(conflicts, "IS_SUPPORTED", has_records)
    if has_data:
        (tmp_path / META_PROPERTIES).touch()
    ports.owners[9092] = owner
    message = refusal(check_ports_free, machine.node("id 7", directories=["/missing", str(tmp_path)]), None)
    assert message.startswith("Port 9092")
    assert ("`blumfeld down -b 127.0.0.1:9092`" in message) == (may_be_ours and has_records)
    assert ("`blumfeld recover copy`" in message) == (may_be_ours and has_data)


@pytest.mark.parametrize(("host", "shown"), [("", "127.0.0.1"), ("::", "127.0.0.1"), ("::1", "[::1]"), ("a", "a")])
def test_an_address_is_shown_as_a_local_client_needs_it(host, shown):
    assert format_address((host, 1)) == f"{shown}:1"


@pytest.mark.usefixtures("ports")
@pytest.mark.parametrize("is_ipv4_busy", [True, False])
def test_down_is_not_advised_for_the_ipv6_socket_of_a_default_listener(machine, monkeypatch, is_ipv4_busy):
    in_use = OSError(errno.EADDRINUSE, "in use")
    monkeypatch.setattr(conflicts, "IS_SUPPORTED", True)
    monkeypatch.setattr(conflicts, "bind_error", lambda host, _: in_use if host == "::1" or is_ipv4_busy else None)
    message = refusal(check_ports_free, machine.node("id 7", nodes=[NodeRecord(1, [("::1", 9092)])]), None)
    assert ("listeners=PLAINTEXT://127.0.0.1:9092" in message) == is_ipv4_busy
    assert ("blumfeld down" in message) != is_ipv4_busy
