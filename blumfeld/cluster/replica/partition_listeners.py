"""How others hear that a partition moved.

Owns the keys under which requests wait in the purgatory, and what the waiting have been told already.
`ReplicaManager.settle` compares and tells; a partition itself tells nobody.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from blumfeld.cluster.replica.isr import IsrProposal
    from blumfeld.cluster.replica.partition import Partition, Role


class Signal:
    """A key to wait for in the purgatory."""

    __slots__ = ("name",)

    def __init__(self, name: str) -> None:
        self.name = name

    def __repr__(self) -> str:
        return f"Signal({self.name})"


class PartitionWatcher(Protocol):
    """Somebody who wants to know about one partition, for as long as it is watched."""

    def on_append(self, partition: Partition) -> None:
        """Its log end offset moved."""
        ...

    def on_commit(self, partition: Partition) -> None:
        """Its high watermark, last stable offset or log start moved, or its ISR where it is led here."""
        ...

    def on_leadership(self, partition: Partition) -> None:
        """Its role or leader epoch changed, or it is gone."""
        ...


class Settled:
    """What those who wait for a partition have been told already, and the keys under which they do: None until somebody
    has waited."""

    __slots__ = (
        "appended",
        "committed",
        "end",
        "follower_starts",
        "high_watermark",
        "isr",
        "leader_epoch",
        "proposal",
        "role",
        "stable",
        "start",
    )

    def __init__(self) -> None:
        self.end = self.high_watermark = self.stable = self.start = self.follower_starts = self.leader_epoch = -1
        self.role: Role | None = None
        self.appended: Signal | None = None
        self.committed: Signal | None = None
        self.isr: frozenset[int] | None = None
        self.proposal: IsrProposal | None = None
