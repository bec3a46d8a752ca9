"""Delivers committed batches, snapshots and leader changes to Raft listeners in log order.

Batches are read back from the log, so listeners see the bytes that are stored.

Invariants:
- A listener receives each committed batch once, after the snapshot that it starts from.
- A listener learns that this node is the leader only after it has received the first record of the new epoch.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, TypeAlias

from blumfeld.cluster.raft.core.log_outline import BOOTSTRAP_SNAPSHOT
from blumfeld.cluster.raft.io.batches import committed_batches

if TYPE_CHECKING:
    from blumfeld.cluster.raft.core.events import LeaderChanged
    from blumfeld.cluster.raft.core.log_outline import LogOutline
    from blumfeld.cluster.raft.listener import CommittedBatch, LeaderAndEpoch, OffsetAndEpoch, RaftListener, Snapshot
    from blumfeld.storage.log.unified_log import Log

_READ_BYTES = 1 << 20
_Read: TypeAlias = "dict[int, tuple[list[CommittedBatch], int]]"
"""A cache of the batches read at an offset, with their size in bytes."""

_NOT_STARTED = -1


class _Position:
    """A listener, the next offset to deliver to it, and the last leader reported to it."""

    __slots__ = ("listener", "next_offset", "told")

    def __init__(self, listener: RaftListener) -> None:
        self.listener = listener
        self.next_offset = _NOT_STARTED
        self.told: LeaderAndEpoch | None = None


class Delivery:
    """Tracks the listeners of one replica and delivers committed data to them."""

    def __init__(self, open_snapshot: Callable[[OffsetAndEpoch], Snapshot]) -> None:
        self._open_snapshot = open_snapshot
        self._positions: list[_Position] = []
        self._leader: LeaderChanged | None = None

    def register(self, listener: RaftListener) -> None:
        self._positions.append(_Position(listener))

    def leader_changed(self, change: LeaderChanged) -> None:
        """Report a new leader to the listeners. If this node leads, each is notified once it has caught up."""
        self._leader = change
        for position in self._positions:
            self._tell(position)

    def deliver(self, log: Log, outline: LogOutline, high_watermark: int) -> int:
        """Deliver batches up to the high watermark to every listener, and return the bytes that the first received."""
        delivered = 0
        read: _Read = {}
        for position in self._positions:
            size = self._deliver(position, log, outline, high_watermark, read)
            if position is self._positions[0]:
                delivered = size
        return delivered

    def _deliver(self, position: _Position, log: Log, outline: LogOutline, high_watermark: int, read: _Read) -> int:
        snapshot = outline.latest_snapshot
        if position.next_offset < max(outline.start_offset, 0):
            if snapshot is not None and snapshot != BOOTSTRAP_SNAPSHOT:
                position.next_offset = snapshot.offset
                position.listener.on_load_snapshot(self._open_snapshot(snapshot))
            else:
                position.next_offset = 0
        delivered = 0
        while position.next_offset < high_watermark:
            batches, size = read.get(position.next_offset) or _read(log, position.next_offset, high_watermark)
            if not read:  # listeners are usually at the same offset, so caching the first read is enough
                read[position.next_offset] = batches, size
            position.next_offset = batches[-1].last_offset + 1
            delivered += size
            position.listener.on_commit(batches)
        self._tell(position)
        return delivered

    def _tell(self, position: _Position) -> None:
        change = self._leader
        if change is None or change.leader == position.told:
            return
        if change.epoch_start_offset >= 0 and position.next_offset <= change.epoch_start_offset:
            return
        position.told = change.leader
        position.listener.on_leader_change(change.leader)


def _read(log: Log, offset: int, high_watermark: int) -> tuple[list[CommittedBatch], int]:
    result = log.read(offset, _READ_BYTES, upper=high_watermark)
    if result.cold is not None:
        result = result.cold()
    batches = committed_batches(result.records)
    assert batches, f"{log} has no batch at offset {offset}, which is below the high watermark {high_watermark}"
    assert batches[0].base_offset == offset
    return batches, len(result.records)
