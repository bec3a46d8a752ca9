"""The deployment with simulated nodes: the same scenario, exactly repeatable and much faster."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from blumfeld.client.admin.leaders import UNCLEAN, Leaders
from blumfeld.client.cluster import ClusterClient
from blumfeld.node.plan import FORMATTED_MARKER_SUFFIX, PLAN_FILE
from blumfeld.testing.simulation import SimulatedCluster, Universe
from blumfeld.testing.simulation.cluster import CONTROLLER_PORT, DIRECTORY
from tests.sim.accidents.accident import Accident, AccidentFailed
from tests.sim.accidents.deployment import NODES, PROPERTIES
from tests.sim.start_checks import StartWatch

if TYPE_CHECKING:
    from blumfeld.env.disk import Disk
    from tests.sim.accidents.cases import Case

REPORTED_LINES = 150


class Simulated:
    """A `Deployment` of simulated nodes. Each command calls its implementing function directly."""

    timeout_s = 90.0

    def __init__(self, universe: Universe, seed: int, *, static: bool) -> None:
        properties = dict(PROPERTIES)
        if static:
            addresses = (f"{node}@{universe.host(f'kafka-{node}').address}:{CONTROLLER_PORT}" for node in NODES)
            properties["controller.quorum.voters"] = ",".join(addresses)
        cluster = SimulatedCluster(universe, brokers=len(NODES), properties=properties)
        self._universe, self._nodes = universe, cluster.nodes
        for node in cluster.nodes.values():
            StartWatch(node, seed)
        self.env = universe.host("world").env()
        self.bootstrap_servers = cluster.bootstrap_servers

    def disk(self, node: int) -> Disk:
        return self._nodes[node].host.disk

    def log_directory(self, node: int) -> str:
        return DIRECTORY

    def start(self, node: int) -> None:
        self._nodes[node].start()

    def is_ready(self, node: int) -> bool:
        return self._nodes[node].is_up

    async def stop(self, node: int) -> None:
        await self._nodes[node].stop()

    def kill(self, node: int) -> None:
        self._nodes[node].kill()

    def wipe(self, node: int) -> None:
        self.disk(node).remove_tree(DIRECTORY)
        for name in (
            PLAN_FILE,
            f"{node}{FORMATTED_MARKER_SUFFIX}",
        ):  # With these files, the node takes a new directory ID.
            self.disk(node).write_file_atomically(f"/{name}", b"")

    async def elect_unclean(self, topic: str, partition: int) -> None:
        client = ClusterClient(self.env, self.bootstrap_servers, timeout_s=5)
        try:
            await Leaders(client).elect(topic, partition, UNCLEAN)
        finally:
            await client.close()

    def recover_quorum(self, node: int, backup: str | None) -> None:
        from blumfeld.recovery.nodes import stopped_nodes
        from blumfeld.recovery.rebuild import plan_rebuild

        with stopped_nodes(self._nodes[node].host.env(), {node: self._nodes[node].config}) as nodes:
            plan_rebuild(nodes, source=backup).apply()

    def recover_rejoin(self, node: int) -> None:
        from blumfeld.recovery.nodes import stopped_nodes
        from blumfeld.recovery.rebuild import plan_rejoin

        with stopped_nodes(self._nodes[node].host.env(), {node: self._nodes[node].config}) as nodes:
            plan_rejoin(nodes).apply()

    def tell(self, text: str) -> None:
        self._universe.tell(f"ACCIDENT {text}")

    def report(self) -> str:
        return self._universe.story(REPORTED_LINES)


def run(case: Case, seed: int) -> list[str]:
    """Run one accident in a simulation. Return the repairs that it needed, or raise AccidentFailed."""
    universe = Universe(seed, log_level=logging.INFO)
    deployment = Simulated(universe, seed, static=case.voters == "static")
    accident = Accident(deployment, case, seed)
    try:
        universe.run(accident.run())
        if universe.failures:
            raise AccidentFailed(f"unhandled errors: {universe.failures}")
    except Exception as error:
        raise AccidentFailed(f"{deployment.report()}\n{type(error).__name__}: {error}") from error
    finally:
        universe.close()
    return accident.repairs
