"""Deterministic simulation of services, brokers, the network, disks and time in a single thread.

    @simulated(brokers=3, seeds=20)
    async def test_my_service(world):
        await world.topic("orders")
        world.start("kitchen", serve, world.bootstrap_servers)
        world.inject_faults(every_s=60)
        await asyncio.sleep(600)

Sleeping advances simulated time instantly, and a seed reproduces a run exactly. `Universe` and `SimulatedCluster` are
the lower-level API.
"""

from blumfeld.testing.simulation.cluster import SimulatedCluster, SimulatedNode
from blumfeld.testing.simulation.host import Host
from blumfeld.testing.simulation.running import ProcessEnded, RemoteTask
from blumfeld.testing.simulation.service import Service
from blumfeld.testing.simulation.simulated import simulated
from blumfeld.testing.simulation.universe import Deadlock, Universe
from blumfeld.testing.simulation.world import World

# Earlier names, kept for compatibility.
Running = RemoteTask
Stuck = Deadlock

__all__ = [
    "Deadlock",
    "Host",
    "ProcessEnded",
    "RemoteTask",
    "Running",
    "Service",
    "SimulatedCluster",
    "SimulatedNode",
    "Stuck",
    "Universe",
    "World",
    "simulated",
]
