"""The Raft core's view of the log: offsets, epochs, snapshots and voter sets, without the records.

All Raft decisions are based on this outline. The driver keeps the stored log consistent with it by executing effects in
order.

Invariants:
- start_offset ≤ durable_offset ≤ end_offset. If start_offset is above 0, a snapshot ends there.
- Epochs and their start offsets increase. An entry (epoch, start) applies up to the start of the next entry.
- `generation` increases with every truncation, so that a flush begun before a truncation is ignored.
- The voter history contains the voter set in effect at every offset from start_offset on.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from enum import Enum
from typing import NamedTuple

from blumfeld.cluster.raft.core.messages import BatchInfo
from blumfeld.cluster.raft.core.voters import NO_VOTERS, VoterSet
from blumfeld.cluster.raft.listener import OffsetAndEpoch

BOOTSTRAP_SNAPSHOT = OffsetAndEpoch(0, 0)
"""The id of the bootstrap snapshot, which is written when the storage is formatted.

This snapshot is never replicated. The first leader copies its contents into the log.
"""

NOT_IN_THE_LOG = -1


class FetchPosition(Enum):
    """The result of validating a fetch offset and epoch against the leader's log."""

    VALID = "in the log"
    DIVERGING = "the logs diverge before this offset"
    SNAPSHOT = "before the log start offset"


class _VoterSetEntry(NamedTuple):
    offset: int
    voters: VoterSet
    kraft_version: int


class LogOutline:
    """The offsets, epochs, snapshots and voter sets of one replica's log. End offsets are exclusive."""

    __slots__ = (
        "_history",
        "durable_offset",
        "end_offset",
        "epochs",
        "generation",
        "snapshots",
        "start_offset",
    )

    def __init__(
        self,
        *,
        start_offset: int = 0,
        end_offset: int = 0,
        epochs: Iterable[tuple[int, int]] = (),
        snapshots: Collection[OffsetAndEpoch] = (),
        voters: VoterSet = NO_VOTERS,
        kraft_version: int = 0,
    ) -> None:
        """Initialize the offsets, epochs and snapshots from a metadata log that has just been opened.

        All records in the log count as flushed. `voters` is the initial voter set, from the bootstrap checkpoint or the
        configuration. Later sets are added with `apply_control_batch`.
        """
        assert start_offset == 0 or any(snapshot.offset == start_offset for snapshot in snapshots)
        self.start_offset = start_offset
        self.end_offset = end_offset
        self.durable_offset = end_offset
        self.generation = 0
        self.epochs: list[tuple[int, int]] = list(epochs)
        self.snapshots: list[OffsetAndEpoch] = sorted(snapshots)
        self._history = [_VoterSetEntry(NOT_IN_THE_LOG, voters, kraft_version)]

    # --- Queries ---

    @property
    def last_epoch(self) -> int:
        """The epoch of the last record in the log.

        An empty log uses the epoch of the latest snapshot, or 0 if there is no snapshot.
        """
        if self.epochs:
            return self.epochs[-1][0]
        return self.snapshots[-1].epoch if self.snapshots else 0

    @property
    def end(self) -> OffsetAndEpoch:
        return OffsetAndEpoch(self.end_offset, self.last_epoch)

    @property
    def latest_snapshot(self) -> OffsetAndEpoch | None:
        return self.snapshots[-1] if self.snapshots else None

    @property
    def voters(self) -> VoterSet:
        """The current voter set."""
        return self._history[-1].voters

    @property
    def previous_voters(self) -> VoterSet:
        """The voter set that preceded the current one.

        If no earlier voter set is known, the current set is returned.
        """
        return self._history[-2 if len(self._history) > 1 else -1].voters

    @property
    def voters_offset(self) -> int:
        """The log offset of the current voter set.

        It is NOT_IN_THE_LOG if the set comes from the bootstrap snapshot or from the static configuration.
        """
        return self._history[-1].offset

    @property
    def kraft_version(self) -> int:
        return self._history[-1].kraft_version

    def voters_at(self, offset: int) -> tuple[VoterSet, int]:
        """Return the voter set and kraft.version in effect after the record at `offset`."""
        for entry in reversed(self._history):
            if entry.offset <= offset:
                return entry.voters, entry.kraft_version
        return self._history[0].voters, self._history[0].kraft_version

    def end_offset_for_epoch(self, epoch: int) -> OffsetAndEpoch:
        """Find the log's latest leader epoch that is at most `epoch`, and return its end offset and epoch number."""
        end = self.end_offset
        for entry_epoch, start in reversed(self.epochs):
            if entry_epoch <= epoch:
                return OffsetAndEpoch(end, entry_epoch)
            end = start
        return self.snapshots[0] if self.start_offset > 0 else BOOTSTRAP_SNAPSHOT

    def locate(self, offset: int, epoch: int) -> tuple[FetchPosition, OffsetAndEpoch]:
        """Check whether a follower's log is a prefix of this log.

        `offset` is the follower's log end offset, and `epoch` is the epoch of its last record. If the follower cannot
        continue from there, the result includes either the diverging epoch or the id of a snapshot to fetch.
        """
        if offset == 0:
            latest = self.latest_snapshot
            if latest is not None and latest != BOOTSTRAP_SNAPSHOT:
                return FetchPosition.SNAPSHOT, latest
            return FetchPosition.VALID, BOOTSTRAP_SNAPSHOT
        if self.start_offset > 0:
            base = self.snapshots[0]
            if offset < base.offset or epoch < base.epoch or (offset == base.offset and epoch != base.epoch):
                return FetchPosition.SNAPSHOT, self.snapshots[-1]
        end = self.end_offset_for_epoch(epoch)
        if end.epoch != epoch or end.offset < offset:
            return FetchPosition.DIVERGING, end
        return FetchPosition.VALID, OffsetAndEpoch(offset, epoch)

    def truncation_point(self, diverging: OffsetAndEpoch) -> int:
        """Return the offset to truncate the log to, given the diverging epoch from the leader's fetch response."""
        if diverging.epoch == 0:
            return min(diverging.offset, self.end_offset)
        local = self.end_offset_for_epoch(diverging.epoch)
        if local.epoch == diverging.epoch:
            return min(local.offset, diverging.offset)
        return local.offset

    # --- Updates ---

    def apply_control_batch(self, batch: BatchInfo) -> None:
        """Record the voter set and kraft.version that a control batch sets."""
        last = self._history[-1]
        voters = last.voters if batch.voters is None else batch.voters
        version = last.kraft_version if batch.kraft_version is None else batch.kraft_version
        self._history.append(_VoterSetEntry(batch.base_offset, voters, version))

    def append(self, batch: BatchInfo) -> None:
        assert batch.base_offset == self.end_offset
        if not self.epochs or self.epochs[-1][0] != batch.epoch:
            assert not self.epochs or self.epochs[-1][0] < batch.epoch
            self.epochs.append((batch.epoch, batch.base_offset))
        self.end_offset = batch.last_offset + 1
        if batch.voters is not None or batch.kraft_version is not None:
            self.apply_control_batch(batch)

    def flushed(self, generation: int, up_to: int) -> bool:
        """Record that the log has been flushed up to `up_to`, and return whether the durable offset advanced.

        The flush is ignored if the log was truncated after the flush began.
        """
        if generation != self.generation or up_to <= self.durable_offset:
            return False
        self.durable_offset = min(up_to, self.end_offset)
        return True

    def truncate(self, offset: int) -> None:
        """Update the tracked offsets, epochs and voter sets for a truncation of the log at `offset`."""
        assert self.start_offset <= offset
        if offset >= self.end_offset:
            return
        self.end_offset = offset
        self.durable_offset = min(self.durable_offset, offset)
        self.generation += 1
        while self.epochs and self.epochs[-1][1] >= offset:
            self.epochs.pop()
        while self._history[-1].offset >= offset:
            self._history.pop()

    def add_snapshot(self, snapshot: OffsetAndEpoch) -> None:
        assert not self.snapshots or self.snapshots[-1] < snapshot
        self.snapshots.append(snapshot)

    def reset(self, snapshot: OffsetAndEpoch, voters: VoterSet | None, kraft_version: int) -> None:
        """Empty the log and restart it at the end offset of `snapshot`."""
        static = self._history[0]
        if voters is None:
            self._history = [_VoterSetEntry(NOT_IN_THE_LOG, static.voters, static.kraft_version)]
        else:
            self._history = [_VoterSetEntry(snapshot.offset - 1, voters, kraft_version)]
        self.epochs = []
        self.snapshots = [snapshot]
        self.start_offset = self.end_offset = self.durable_offset = snapshot.offset
        self.generation += 1

    def advance_start(self, snapshot: OffsetAndEpoch) -> tuple[OffsetAndEpoch, ...]:
        """Advance the log start offset to the end of `snapshot`, and return the snapshots that are now obsolete."""
        assert snapshot in self.snapshots
        assert self.start_offset <= snapshot.offset <= self.end_offset
        self.start_offset = snapshot.offset
        self.durable_offset = max(self.durable_offset, snapshot.offset)
        while len(self.epochs) > 1 and self.epochs[1][1] <= snapshot.offset:
            del self.epochs[0]
        if self.epochs and self.epochs[0][1] < snapshot.offset:
            self.epochs[0] = (self.epochs[0][0], snapshot.offset)
        if self.end_offset == snapshot.offset:
            self.epochs = []
        while len(self._history) > 1 and self._history[1].offset < snapshot.offset:
            del self._history[0]
        obsolete = tuple(other for other in self.snapshots if other < snapshot)
        self.snapshots = [other for other in self.snapshots if other >= snapshot]
        return obsolete
