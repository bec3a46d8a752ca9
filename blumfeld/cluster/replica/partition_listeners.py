"""Defines the purgatory keys and the watcher interface through which partition changes are announced.

A partition does not send notifications itself. `ReplicaManager.notify_waiters` compares its state with the last
notified state.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from blumfeld.cluster.replica.isr import IsrProposal
    from blumfeld.cluster.replica.partition import Partition, Role


class Signal:
    """A purgatory key that delayed requests wait on."""

    __slots__ = ("name",)

    def __init__(self, name: str) -> None:
        self.name = name

    def __repr__(self) -> str:
        return f"Signal({self.name})"


class PartitionWatcher(Protocol):
    """A listener for the changes of one partition."""

    def on_append(self, partition: Partition) -> None:
        """Handle a change of the partition's log end offset."""
        ...

    def on_commit(self, partition: Partition) -> None:
        """Handle a change of the partition's offsets or of the leader's ISR.

        The offsets are the high watermark, the last stable offset and the log start offset. A flush that
        acknowledgements wait for also causes this call when it ends.
        """
        ...

    def on_leadership(self, partition: Partition) -> None:
        """Handle a change of the replica's role or leader epoch, including its removal."""
        ...


class NotifiedState:
    """The state of a partition when its waiters were last notified, used to detect changes.

    It also holds the partition's purgatory keys, which are created on first use.
    """

    __slots__ = (
        "appended",
        "committed",
        "end",
        "follower_log_start_changes",
        "high_watermark",
        "isr",
        "leader_epoch",
        "proposal",
        "role",
        "stable",
        "start",
    )

    def __init__(self) -> None:
        self.end = self.high_watermark = self.stable = self.start = self.follower_log_start_changes = (
            self.leader_epoch
        ) = -1
        self.role: Role | None = None
        self.appended: Signal | None = None
        self.committed: Signal | None = None
        self.isr: frozenset[int] | None = None
        self.proposal: IsrProposal | None = None
