"""A simulated cluster, in which each node runs the real `Node` code on its own host.

Every node is both broker and controller, unless dedicated controllers are requested.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from typing import TYPE_CHECKING

from blumfeld.config.kafka_config import load
from blumfeld.env.entropy import SeededEntropy
from blumfeld.launch.node_process.main import start_node, stop_node
from blumfeld.node.errors import start_failures
from blumfeld.node.plan import NodePlan, Plan
from blumfeld.node.server import Node
from blumfeld.protocol.primitives import uuid_to_text
from blumfeld.testing.helpers.enums import without_enums
from blumfeld.testing.simulation.running import ProcessEnded

if TYPE_CHECKING:
    from blumfeld.config.kafka_config import Config
    from blumfeld.testing.simulation.host import Host
    from blumfeld.testing.simulation.loop import SimulatedLoop
    from blumfeld.testing.simulation.running import RemoteTask
    from blumfeld.testing.simulation.universe import Universe

PORT = 9092
CONTROLLER_PORT = 9093
DIRECTORY = "/data"
PROFILE = "test"


class SimulatedNode:
    """One node of a simulated cluster, across all of its restarts.

    Attributes:
        id: The node ID.
        host: The `Host` that the node runs on.
        config: The node's configuration.
        faults: The fatal errors that prevented the node from starting or forced it to stop.
        leaks: The tasks and open files that still existed after a clean shutdown of the node.
    """

    def __init__(self, host: Host, plan: Plan, node_id: int, config: Config) -> None:
        self.host = host
        self.id = node_id
        self.config = config
        self._node: Node | None = None
        self._loop: SimulatedLoop | None = None
        self._is_up = False
        self.faults: list[str] = []
        self.leaks: list[str] = []
        self._plan = plan

    @property
    def left(self) -> list[str]:
        """An earlier name of `leaks`, kept for compatibility."""
        return self.leaks

    @property
    def planned(self) -> NodePlan:
        """The host, ports and log directory ID that were assigned to the node when the cluster was created."""
        return self._plan.node(self.id)

    @property
    def node(self) -> Node | None:
        """The `Node` object of the running process, or None if no process is running."""
        return self._node if self._loop is not None and not self._loop.has_exited else None

    @property
    def is_up(self) -> bool:
        """Whether the node is serving requests."""
        return self._is_up and self.node is not None

    def start(self) -> RemoteTask[bool]:
        """Start a new process for the node, which must not be running.

        Returns:
            An awaitable that completes when the node is ready, or raises `ProcessEnded` if it exits first.
        """
        assert self.node is None, f"node {self.id} is already running"
        self._log("starts")
        self._loop, self._is_up = self.host.ensure_process(), False
        self._stopping, up = asyncio.Event(), asyncio.Event()
        self._node = node = Node(self._plan, self.id, self.config, self._on_fatal_error, self.host.env())
        self._process = self.host.run(self._run(node, up))
        self._process.task.add_done_callback(lambda _: self._exit(node))
        self._starting: RemoteTask[bool] = self.host.run(up.wait())
        return self._starting

    async def _run(self, node: Node, up: asyncio.Event) -> None:
        """Run a simulated node's life cycle: start it, serve until a stop is requested, and shut it down."""
        try:
            self._is_up = await start_node(node, self._stopping)
        except start_failures() as error:
            self._on_fatal_error(f"{type(error).__name__}: {error}")
        if self._is_up:
            self._log("is ready")
            up.set()
            await self._stopping.wait()
            self._is_up = False
            self._log("stops")
        await stop_node(node)

    def _on_fatal_error(self, message: str) -> None:
        """Record a fatal error and stop the node."""
        self.faults.append(message)
        self._log(f"hit a fatal error: {message}")
        self._stopping.set()

    def _exit(self, node: Node) -> None:
        """End a node's simulated process after it has shut down, and record leaked tasks and open files."""
        if self.node is node:
            tasks = asyncio.all_tasks(self.host.ensure_process()) - {self._starting.task}
            self.leaks += [f"task {task.get_coro()!r}" for task in tasks]
            self.leaks += [f"open file {path}" for path in self.host.disk.open_handles()]
            self._log("has stopped")
            self.host.kill()

    async def stop(self) -> None:
        """Shut the node down cleanly, as on SIGTERM, and wait until its process has exited."""
        if self.node is not None:
            self.host.ensure_process().call_soon(self._stopping.set)
            with suppress(ProcessEnded):
                await self._process

    def kill(self) -> None:
        """Kill the process immediately. Everything that it wrote survives, even if it was not flushed."""
        self._log("is killed")
        self.host.kill()

    def cut_power(self) -> None:
        """Cut the host's power. The seed decides which unflushed writes survive."""
        self._log("loses power")
        self.host.cut_power()

    def _log(self, message: str) -> None:
        self.host.universe.log(message, who=self.host.name)


class SimulatedCluster:
    """The nodes of one simulated cluster. Call `start` to run them.

    Args:
        universe: The simulation to create the hosts in.
        brokers: The number of brokers. They have the IDs 1, 2, ... and run on the hosts `kafka-1`, `kafka-2`, ...
        controllers: The number of dedicated controllers, numbered after the brokers. With 0, every broker is also a
            controller.
        properties: Broker properties for every node.

    Attributes:
        nodes: The `SimulatedNode` of each node ID.
        bootstrap_servers: The comma-separated addresses of the brokers.
    """

    def __init__(
        self, universe: Universe, *, brokers: int = 1, controllers: int = 0, properties: Mapping[str, str] | None = None
    ) -> None:
        entropy = SeededEntropy(universe.random.getrandbits(64))
        cluster_id = uuid_to_text(entropy.uuid())
        hosts = {node_id: universe.host(f"kafka-{node_id}") for node_id in range(1, brokers + controllers + 1)}
        planned = {
            node_id: NodePlan(node_id, host.address, PORT, CONTROLLER_PORT, entropy.uuid(), DIRECTORY)
            for node_id, host in hosts.items()
        }
        quorum = tuple(plan for node_id, plan in planned.items() if not controllers or node_id > brokers)
        self.nodes: dict[int, SimulatedNode] = {}
        for node_id, host in hosts.items():
            is_broker = node_id <= brokers
            is_controller = planned[node_id] in quorum
            listeners = [f"PLAINTEXT://{host.address}:{PORT}"] * is_broker
            listeners += [f"CONTROLLER://{host.address}:{CONTROLLER_PORT}"] * is_controller
            node_properties = {
                "node.id": str(node_id),
                "process.roles": ",".join(["broker"] * is_broker + ["controller"] * is_controller),
                "listeners": ",".join(listeners),
                "controller.listener.names": "CONTROLLER",
                "controller.quorum.bootstrap.servers": ",".join(f"{n.host}:{n.controller_port}" for n in quorum),
                "log.dirs": DIRECTORY,
                **without_enums(properties or {}),
            }
            config = load(profile=PROFILE, brokers=brokers, planned=node_properties)
            plan = Plan(cluster_id, PROFILE, (), quorum if is_controller else (planned[node_id],))
            self.nodes[node_id] = SimulatedNode(host, plan, node_id, config)
        self.bootstrap_servers = ",".join(f"{hosts[node_id].name}:{PORT}" for node_id in range(1, brokers + 1))

    async def start(self) -> None:
        """Start all nodes and wait until they are ready.

        Raises:
            ProcessEnded: If a node exits before it is ready.
        """
        for starting in [node.start() for node in self.nodes.values()]:
            await starting
