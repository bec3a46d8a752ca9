"""Tests which supervisor a new start stops."""

from itertools import product

import pytest

from blumfeld.launch.running.records import read_records
from blumfeld.launch.running.stopping import stop_spare_supervisor
from blumfeld.node.errors import StartError
from tests.launch.running.fake_signals import Signals

PORTS = {1: 9092, 2: 9093}


@pytest.mark.parametrize(("is_spare", "has_node", "data"), list(product([True, False], [True, False], ["/shop", "/a"])))
def test_a_start_stops_only_a_spare_supervisor_of_its_data_without_nodes(
    machine, monkeypatch, is_spare, has_node, data
):
    Signals(machine, monkeypatch)
    supervisor = machine.save(machine.supervisor("id /shop", PORTS, is_spare=is_spare).with_end(None))
    machine.kill(*(node.process for node in supervisor.nodes))
    if has_node:
        machine.save(machine.node("id /shop", 1, ports=PORTS))
    others = stop_spare_supervisor(machine.supervisor(f"id {data}", PORTS), read_records())
    assert supervisor.is_running != (is_spare and not has_node and data == "/shop")
    assert others == read_records()


def test_a_start_fails_if_the_spare_supervisor_does_not_exit(machine, monkeypatch):
    supervisor = machine.save(machine.supervisor("id /shop", PORTS, is_spare=True).with_end(None))
    machine.kill(*(node.process for node in supervisor.nodes))
    Signals(machine, monkeypatch).stuck.add(supervisor.process)
    with pytest.raises(StartError, match=f"{supervisor.process.pid} are still running"):
        stop_spare_supervisor(machine.supervisor("id /shop", PORTS), read_records())
