"""Opens Raft storage with small segments."""

from __future__ import annotations

from blumfeld.cluster.raft.core.log_outline import LogOutline
from blumfeld.cluster.raft.core.options import RaftOptions
from blumfeld.cluster.raft.core.voters import NO_VOTERS
from blumfeld.cluster.raft.io.storage import RaftStorage
from blumfeld.env.clock import ManualClock
from blumfeld.env.entropy import SeededEntropy
from blumfeld.env.environment import Env
from blumfeld.env.faulty_disk import FaultyDisk
from blumfeld.env.net import RealNetwork

DIRECTORY = "/data/__cluster_metadata-0"

SMALL = RaftOptions(segment_bytes=200)


def storage_of(disk: FaultyDisk) -> RaftStorage:
    return RaftStorage(Env(ManualClock(), SeededEntropy(1), disk, RealNetwork()), DIRECTORY, SMALL)


def opened(disk: FaultyDisk) -> tuple[RaftStorage, LogOutline]:
    storage = storage_of(disk)
    return storage, storage.open(NO_VOTERS)[0]
