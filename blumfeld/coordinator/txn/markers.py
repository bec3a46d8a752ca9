"""The transaction markers that a coordinator sends to partition leaders."""

from __future__ import annotations

from typing import NamedTuple, TypeAlias

from blumfeld.protocol.records import end_transaction_batch

TopicPartition: TypeAlias = tuple[str, int]
"""A topic name and a partition index."""


class Markers(NamedTuple):
    """The outcome of a transaction and the partitions that must receive a control record for it."""

    transactional_id: str
    producer_id: int
    producer_epoch: int
    """The producer epoch to write in the marker."""
    coordinator_epoch: int
    """The leader epoch of the coordinator's `__transaction_state` partition."""
    committed: bool
    transaction_version: int
    """The client's transaction version, which determines how partition leaders validate the epoch (KIP-890)."""
    partitions: frozenset[TopicPartition]

    def batch(self, now_ms: int, leader_epoch: int = 0) -> bytes:
        """Encode the marker as a control batch.

        Callers can normally omit `leader_epoch`, because the leader sets that field when it appends the batch.
        """
        return end_transaction_batch(
            commit=self.committed,
            base_offset=0,
            timestamp=now_ms,
            leader_epoch=leader_epoch,
            producer_id=self.producer_id,
            producer_epoch=self.producer_epoch,
            coordinator_epoch=self.coordinator_epoch,
        )
