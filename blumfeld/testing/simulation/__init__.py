"""Deterministic simulation of services, brokers, the network, disks and time in a single thread.

Decorate a coroutine test with `@simulated(brokers=3, seeds=20)`. Its `world` argument creates topics, starts services
and injects faults, and sleeping advances simulated time instantly. A seed reproduces a run exactly. `Universe` and
`SimulatedCluster` are the lower-level API.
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
