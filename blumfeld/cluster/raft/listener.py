"""The listener interface through which the Raft driver passes committed data to the controller and the broker.

Records are opaque bytes here. Each one is a record value of `__cluster_metadata`, encoded by
`protocol.messages.metadata_log`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple, Protocol


class BatchTooLargeError(ValueError):
    """The records exceed the maximum batch size, so nothing was appended."""


class OffsetAndEpoch(NamedTuple):
    """A position in the log: an end offset (exclusive) and the epoch of the record just before it."""

    offset: int
    epoch: int


class LeaderAndEpoch(NamedTuple):
    """A Raft epoch and its leader. `leader_id` is None if no leader is known."""

    leader_id: int | None
    epoch: int

    def is_leader(self, node_id: int) -> bool:
        return self.leader_id == node_id


class CommittedBatch(NamedTuple):
    """A committed record batch. Control batches are included without records, so that offsets have no gaps.

    `records` is decoded each time it is iterated, which may raise CorruptBatch.
    """

    base_offset: int
    last_offset: int
    epoch: int
    timestamp_ms: int
    records: Iterable[bytes]
    size_bytes: int


class Snapshot(Protocol):
    """A snapshot of the state before `id.offset`, for a listener to load."""

    @property
    def id(self) -> OffsetAndEpoch: ...

    @property
    def last_contained_log_timestamp(self) -> int: ...

    def batches(self) -> Iterator[Sequence[bytes]]:
        """Yield the metadata records of each batch in the snapshot, in order. This may be called more than once."""
        ...


class RaftListener(Protocol):
    """A consumer of the metadata log. Its callbacks run on the event loop, in log order, and must not raise."""

    def on_commit(self, batches: Sequence[CommittedBatch]) -> None:
        """Apply committed batches, which are consecutive and directly follow the data delivered before."""
        ...

    def on_load_snapshot(self, snapshot: Snapshot) -> None:
        """Replace the listener's whole state with `snapshot`. The next commit starts at the snapshot's end offset."""
        ...

    def on_leader_change(self, leader: LeaderAndEpoch) -> None:
        """Handle a change of the leader or the epoch.

        When this node becomes the leader, the call comes after all earlier records and the first record of its epoch
        have been delivered. The state is then complete and `append` may be used. When this node loses the leadership,
        the call comes before any record of the next epoch. Appends that were not delivered by then must be abandoned,
        although they may still be committed later.
        """
        ...
