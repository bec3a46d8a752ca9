"""A node as its metrics are read: the parts that know, and what has to be noted while it happens."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from blumfeld.cluster.metadata.topics import RECOVERING

if TYPE_CHECKING:
    from blumfeld.broker.context import Member
    from blumfeld.broker.middleware.topic_metrics import Meter
    from blumfeld.broker.network.listener import Listener
    from blumfeld.cluster.controller.quorum_controller import QuorumController
    from blumfeld.cluster.metadata.delta import MetadataDelta
    from blumfeld.cluster.metadata.image import MetadataImage
    from blumfeld.cluster.raft.driver import RaftDriver
    from blumfeld.storage.log_manager import LogManager


@dataclass(frozen=True, slots=True)
class Node:
    """One node. `member` is a `Broker` where it has that role."""

    member: Member
    meter: Meter
    logs: LogManager
    raft: RaftDriver
    controller: QuorumController | None
    listeners: Callable[[], Sequence[Listener]]
    """For clients, other brokers and controllers."""
    inter_broker: str | None
    """The name of the listener by which brokers reach each other; None: it is none."""
    unclean_elections: UncleanElections
    began: tuple[float, tuple[float]]
    """When it served, and how much processor time its event loop had taken until then."""


class UncleanElections:
    """Counts partitions that came to be led by a replica that was not in sync, while this controller is the active
    one. A publisher of the loader."""

    def __init__(self, is_active: Callable[[], bool]) -> None:
        self._is_active = is_active
        self.number = 0

    def __call__(self, delta: MetadataDelta, image: MetadataImage) -> None:
        if delta.topics is None or not self._is_active():
            return
        for topic, index, partition in delta.topics.changed_partitions():
            before = topic.previous_partition(index)
            if before is not None and before.leader_recovery_state != RECOVERING:  # else it may be elected cleanly
                self.number += partition.leader_recovery_state == RECOVERING
