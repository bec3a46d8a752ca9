"""Tests that the brokers of a ready cluster list each other, although the metadata of one of them lags."""

import os
import socket
import struct

import pytest

from blumfeld.control.client import Control
from blumfeld.launch.processes.broker import BrokerProcess
from blumfeld.testing import Cluster

pytestmark = pytest.mark.slow

TIMEOUT_S = 60
METADATA_WITHOUT_TOPICS = bytes.fromhex("0000000e 0003 0001 00000001 ffff 00000000")
LAG = """
import asyncio
from blumfeld.node.broker_server import BrokerServer

apply, start, held = BrokerServer.apply, BrokerServer.start, []

async def start_third_last(server, undo):
    while server.broker.node_id == 3 and not is_unfenced(server.broker.image, 1):
        await asyncio.sleep(0.01)
    await start(server, undo)

def is_unfenced(image, node_id):
    return node_id in image.cluster.brokers and not image.cluster.brokers[node_id].fenced

def apply_late(server, delta, image):
    if server.broker.node_id == 1 and (held or is_unfenced(image, 3)):
        held.append((delta, image))
        asyncio.get_running_loop().call_later(1, lambda: apply(server, *held.pop(0)))
    else:
        apply(server, delta, image)

BrokerServer.apply, BrokerServer.start = apply_late, start_third_last
"""


@pytest.fixture(autouse=True)
def lagging_first_broker(tmp_path, monkeypatch):
    (tmp_path / "sitecustomize.py").write_text(LAG)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)


def count_brokers(broker):
    with socket.create_connection((broker.host, broker.port), TIMEOUT_S) as link, link.makefile("rb") as response:
        link.sendall(METADATA_WITHOUT_TOPICS)
        _size, _correlation_id, count = struct.unpack(">iii", response.read(12))
        return count


def test_cluster_waits_unless_it_is_ready_already(monkeypatch):
    with Cluster(brokers=3) as cluster:
        assert [count_brokers(broker) for broker in cluster.brokers.values()] == [3, 3, 3]
        monkeypatch.setattr("blumfeld.testing.cluster.wait_until_listed", lambda _: pytest.fail("waited again"))
        cluster.start()


def test_up_and_a_start_of_all_brokers_through_the_control_port(tmp_path):
    arguments = ["up", "--brokers", "3", "--port", "0", "--control-port"]
    process = BrokerProcess(arguments, ready_file=str(tmp_path / "ready"), log_file=str(tmp_path / "log"))
    process.start()
    try:
        ready = process.wait_ready(TIMEOUT_S)
        assert [count_brokers(broker) for broker in ready.brokers] == [3, 3, 3]
        control = Control(ready.cluster_control)
        control.call("brokers/kill")
        control.call("brokers/start")
        assert [count_brokers(broker) for broker in ready.brokers] == [3, 3, 3]
    finally:
        process.stop()
