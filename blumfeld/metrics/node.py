"""The components of a node that metrics are read from, and the counter of unclean leader elections."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from blumfeld.cluster.metadata.topics import RECOVERING

if TYPE_CHECKING:
    from blumfeld.broker.context import NodeContext
    from blumfeld.broker.middleware.topic_metrics import Meter
    from blumfeld.broker.network.listener import Listener
    from blumfeld.cluster.controller.quorum_controller import QuorumController
    from blumfeld.cluster.metadata.delta import MetadataDelta
    from blumfeld.cluster.metadata.image import MetadataImage
    from blumfeld.cluster.raft.driver import RaftDriver
    from blumfeld.storage.log_manager import LogManager


@dataclass(frozen=True, slots=True)
class Node:
    """The components of a node from which metrics are read.

    `member` is the node's `NodeContext`, which is a `Broker` if the node has the broker role.
    """

    member: NodeContext
    meter: Meter
    logs: LogManager
    raft: RaftDriver
    controller: QuorumController | None
    listeners: Callable[[], Sequence[Listener]]
    """A function that returns the node's client, inter-broker and controller listeners."""
    inter_broker: str | None
    """The name of the inter-broker listener, or None on a controller-only node."""
    unclean_elections: UncleanElections
    startup_sample: tuple[float, tuple[float]]
    """The time at which the node started serving, and the CPU time that its event loop had used by then."""


class UncleanElections:
    """A metadata publisher that counts unclean leader elections while this node is the active controller."""

    def __init__(self, is_active: Callable[[], bool]) -> None:
        self._is_active = is_active
        self.count = 0

    def __call__(self, delta: MetadataDelta, image: MetadataImage) -> None:
        if delta.topics is None or not self._is_active():
            return
        for topic, index, partition in delta.topics.changed_partitions():
            before = topic.previous_partition(index)
            # an already recovering partition may be elected cleanly
            if before is not None and before.leader_recovery_state != RECOVERING:
                self.count += partition.leader_recovery_state == RECOVERING
