"""Runs three combined nodes as processes, with properties that can change between restarts."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from pathlib import Path

from blumfeld.env.environment import Env
from blumfeld.node.ports import free_port
from blumfeld.protocol.messages.describe_quorum import DescribeQuorumRequest, DescribeQuorumResponse
from blumfeld.rpc.node_client import NodeClient, NodeConnectionError
from tests.cli.shell import blumfeld
from tests.cluster_e2e.helpers import METADATA_TOPIC
from tests.helpers.forked_broker import ForkedBroker
from tests.helpers.secured_broker import jaas
from tests.helpers.waiting import wait_until

HOST = "127.0.0.1"
NODES = (1, 2, 3)
READY_S = 90.0
DIRECTORIES = {1: "AAAAAAAAQAC5AAAAAAAAAQ", 2: "AAAAAAAAQAC5AAAAAAAAAg", 3: "AAAAAAAAQAC5AAAAAAAAAw"}


def plain_users(user: str, password: str, **users: str) -> str:
    """Return a PLAIN JAAS entry with the broker's own credentials and the users that it accepts."""
    return jaas("PLAIN", username=user, password=password, **{f"user_{name}": users[name] for name in users})


def voters_known_at(port: int) -> dict[int, set[str]]:
    """Return each voter's listeners as `NAME://host:port`, or nothing if the node cannot describe the quorum."""
    topic = DescribeQuorumRequest.Topic
    request = DescribeQuorumRequest(
        topics=[topic(topic_name=METADATA_TOPIC, partitions=[topic.Partition(partition_index=0)])]
    )

    async def ask() -> DescribeQuorumResponse:
        link = NodeClient(Env.real(), HOST, port)
        try:
            response: DescribeQuorumResponse = await link.send(request, timeout_ms=5_000)
            return response
        finally:
            link.close()

    try:
        nodes = asyncio.run(ask()).nodes
    except NodeConnectionError:
        return {}
    return {node.node_id: {f"{end.name}://{end.host}:{end.port}" for end in node.listeners} for node in nodes}


class Trio:
    """Three combined broker and controller nodes that share listener names and properties.

    A listener whose name starts with CONTROLLER is a controller listener.
    """

    def __init__(self, home: Path, listeners: tuple[str, ...], properties: Mapping[str, str]) -> None:
        self.home = home
        taken: set[int] = set()
        self.ports: dict[tuple[int, str], int] = {}
        self.processes: dict[int, ForkedBroker] = {}
        for node in NODES:
            self.listen(node, listeners, taken)
        self.listeners = listeners
        self.properties = dict(properties)
        self.own: dict[int, dict[str, str]] = {node: {} for node in NODES}
        """Property overrides for each node."""

    def listen(self, node: int, listeners: tuple[str, ...], taken: set[int] | None = None) -> None:
        """Allocate ports for any of these listeners that have none yet."""
        taken = set(self.ports.values()) if taken is None else taken
        for name in listeners:
            if (node, name) not in self.ports:
                port = self.ports[node, name] = free_port(HOST, taken)
                taken.add(port)

    def addresses(self, listener: str) -> str:
        return ",".join(f"{HOST}:{self.ports[node, listener]}" for node in NODES)

    def format(self, *arguments: str) -> None:
        """Format the nodes as a dynamic quorum in which all three are voters."""
        controller = next(name for name in self.listeners if name.startswith("CONTROLLER"))
        voters = ",".join(f"{n}@{HOST}:{self.ports[n, controller]}:{DIRECTORIES[n]}" for n in NODES)
        for node in NODES:
            command = ["format", "--config", str(self.write(node)), "--initial-controllers", voters, *arguments]
            done = blumfeld(*command)
            assert done.returncode == 0, done.stderr

    def write(self, node: int) -> Path:
        """Write the node's server.properties and return its path."""
        controllers = [name for name in self.listeners if name.startswith("CONTROLLER")]
        properties = {
            "node.id": str(node),
            "process.roles": "broker,controller",
            "listeners": ",".join(f"{name}://{HOST}:{self.ports[node, name]}" for name in self.listeners),
            "controller.listener.names": ",".join(controllers),
            "controller.quorum.bootstrap.servers": self.addresses(controllers[0]),
            "log.dirs": str(self.home / str(node)),
            "offsets.topic.num.partitions": "3",
            "transaction.state.log.num.partitions": "3",
            "transaction.state.log.min.isr": "2",
            "min.insync.replicas": "2",
            "default.replication.factor": "3",
            **self.properties,
            **self.own[node],
        }
        path = self.home / f"{node}.properties"
        path.write_text("".join(f"{name}={value}\n" for name, value in properties.items()))
        return path

    def start(self, *nodes: int) -> None:
        for node in nodes or NODES:
            self.processes[node] = ForkedBroker(
                ["up", "--config", str(self.write(node))],
                ready_file=str(self.home / f"{node}.ready"),
                log_file=str(self.home / f"{node}.log"),
            )
            self.processes[node].start()

    def wait_ready(self) -> None:
        for process in self.processes.values():
            process.wait_ready(READY_S)

    def roll(self) -> None:
        """Restart the nodes one at a time with the current listeners and properties."""
        for node in NODES:
            self.listen(node, self.listeners)
        for node in NODES:
            assert self.processes[node].stop() == 0, self.log(node)
            self.start(node)
            self.processes[node].wait_ready(READY_S)

    def log(self, node: int) -> str:
        return (self.home / f"{node}.log").read_text()

    def wait_for_log(self, node: int, text: str) -> None:
        wait_until(lambda: text in self.log(node), timeout_s=READY_S, details=lambda: self.log(node))

    def __enter__(self) -> Trio:
        return self

    def __exit__(self, *exc: object) -> None:
        for process in self.processes.values():
            process.kill()
