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
_ReadCache: TypeAlias = "dict[int, tuple[list[CommittedBatch], int]]"
"""The batches that have been read from the log and their size in bytes, keyed by start offset."""

_NOT_STARTED = -1


class _ListenerContext:
    """The delivery progress of one Raft listener: its next offset and the last leader that was reported to it."""

    __slots__ = ("listener", "next_offset", "reported_leader")

    def __init__(self, listener: RaftListener) -> None:
        self.listener = listener
        self.next_offset = _NOT_STARTED
        self.reported_leader: LeaderAndEpoch | None = None


class Delivery:
    """Delivers committed metadata to the Raft listeners, which are the components that consume the metadata log."""

    def __init__(self, open_snapshot: Callable[[OffsetAndEpoch], Snapshot]) -> None:
        self._open_snapshot = open_snapshot
        self._contexts: list[_ListenerContext] = []
        self._leader: LeaderChanged | None = None

    def register(self, listener: RaftListener) -> None:
        self._contexts.append(_ListenerContext(listener))

    def leader_changed(self, change: LeaderChanged) -> None:
        """Notify the Raft listeners of a new leader.

        If this node is the leader, each listener is notified only after it has caught up with the log.
        """
        self._leader = change
        for context in self._contexts:
            self._notify_leader_change(context)

    def deliver(self, log: Log, outline: LogOutline, high_watermark: int) -> int:
        """Deliver the batches below the high watermark to every Raft listener.

        Return the number of bytes that were delivered to the first listener.
        """
        delivered = 0
        read: _ReadCache = {}
        for context in self._contexts:
            size = self._deliver(context, log, outline, high_watermark, read)
            if context is self._contexts[0]:
                delivered = size
        return delivered

    def _deliver(
        self, context: _ListenerContext, log: Log, outline: LogOutline, high_watermark: int, read: _ReadCache
    ) -> int:
        snapshot = outline.latest_snapshot
        if context.next_offset < max(outline.start_offset, 0):
            if snapshot is not None and snapshot != BOOTSTRAP_SNAPSHOT:
                context.next_offset = snapshot.offset
                context.listener.on_load_snapshot(self._open_snapshot(snapshot))
            else:
                context.next_offset = 0
        delivered = 0
        while context.next_offset < high_watermark:
            batches, size = read.get(context.next_offset) or _read(log, context.next_offset, high_watermark)
            if not read:  # listeners are usually at the same offset, so caching the first read is enough
                read[context.next_offset] = batches, size
            context.next_offset = batches[-1].last_offset + 1
            delivered += size
            context.listener.on_commit(batches)
        self._notify_leader_change(context)
        return delivered

    def _notify_leader_change(self, context: _ListenerContext) -> None:
        change = self._leader
        if change is None or change.leader == context.reported_leader:
            return
        if change.epoch_start_offset >= 0 and context.next_offset <= change.epoch_start_offset:
            return
        context.reported_leader = change.leader
        context.listener.on_leader_change(change.leader)


def _read(log: Log, offset: int, high_watermark: int) -> tuple[list[CommittedBatch], int]:
    result = log.read(offset, _READ_BYTES, upper=high_watermark)
    if result.blocking_read is not None:
        result = result.blocking_read()
    batches = committed_batches(result.records)
    assert batches, f"{log} has no batch at offset {offset}, which is below the high watermark {high_watermark}"
    assert batches[0].base_offset == offset
    return batches, len(result.records)
