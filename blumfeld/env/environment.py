"""The `Env` object, which bundles the I/O interfaces and is passed to each component of a node or client."""

from __future__ import annotations

from dataclasses import dataclass, field

from blumfeld.env.clock import Clock, SystemClock
from blumfeld.env.disk import Disk, RealDisk
from blumfeld.env.entropy import Entropy, SystemEntropy
from blumfeld.env.net import Network, RealNetwork
from blumfeld.env.threads import RealThreads, Threads


@dataclass(frozen=True, slots=True)
class Env:
    """The clock, randomness, disk, network and threads through which a component does all of its I/O."""

    clock: Clock
    entropy: Entropy
    disk: Disk
    network: Network
    threads: Threads = field(default_factory=RealThreads)

    @staticmethod
    def real() -> Env:
        """Return an environment with the real clock, randomness, file system and network."""
        return Env(SystemClock(), SystemEntropy(), RealDisk(), RealNetwork())

    @staticmethod
    def in_memory(max_bytes: int | None = None, *, room_bytes: int | None = None) -> Env:
        """Return an environment with an in-memory disk and the real clock, randomness and network."""
        from blumfeld.env.memory_disk import MemoryDisk

        disk = MemoryDisk(max_bytes=max_bytes, room_bytes=room_bytes)
        return Env(SystemClock(), SystemEntropy(), disk, RealNetwork())
