"""Producer state and transactions as they follow from a sequence of batches.

This is a second implementation on purpose: it shares no code with `blumfeld.storage.producer_state.state_manager`.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import NamedTuple

from tests.sim.universe.stored import Batch

SEQUENCES = 1 << 31


@dataclass
class ModelProducer:
    """One producer ID. `batches` are its data batches in the current epoch."""

    epoch: int
    coordinator_epoch: int = -1
    batches: list[Batch] = field(default_factory=list)


class EndedTransaction(NamedTuple):
    producer_id: int
    committed: bool
    batches: list[Batch]
    marker: Batch


class ProducerModel:
    """The producers of one partition after the batches passed to `apply`."""

    def __init__(self) -> None:
        self.producers: dict[int, ModelProducer] = {}
        self.open: dict[int, list[Batch]] = {}
        """The batches of each open transaction, by producer ID."""
        self.ended: list[EndedTransaction] = []

    def why_invalid(self, batch: Batch) -> str | None:
        """Return the reason why a leader had to reject `batch` as the next one, or None."""
        producer = self.producers.get(batch.producer_id)
        if producer is None:
            return None
        if batch.producer_epoch < producer.epoch:
            return f"it was fenced by producer epoch {producer.epoch}"
        if batch.marker is not None and batch.marker[1] < producer.coordinator_epoch:
            return f"its coordinator was fenced by coordinator epoch {producer.coordinator_epoch}"
        if batch.is_control or batch.sequence < 0:
            return None
        if batch.producer_id in self.open and not batch.is_transactional:
            return "it is not transactional, and its producer has an open transaction"
        expected = 0
        if batch.producer_epoch == producer.epoch and producer.batches:
            last = producer.batches[-1]
            expected = (last.sequence + last.end - last.base) % SEQUENCES
        return None if batch.sequence == expected else f"its sequence is {batch.sequence}, expected {expected}"

    def apply(self, batch: Batch) -> EndedTransaction | None:
        """Apply the next batch and return the transaction that it ends, if any."""
        if batch.producer_id < 0 or (batch.is_control and batch.marker is None):
            return None
        producer = self.producers.setdefault(batch.producer_id, ModelProducer(batch.producer_epoch))
        if batch.producer_epoch != producer.epoch:
            producer.epoch, producer.batches = batch.producer_epoch, []
        if batch.marker is None:
            producer.batches.append(batch)
            if batch.is_transactional:
                self.open.setdefault(batch.producer_id, []).append(batch)
            return None
        committed, producer.coordinator_epoch = batch.marker
        ended = EndedTransaction(batch.producer_id, committed, self.open.pop(batch.producer_id, []), batch)
        self.ended.append(ended)
        return ended

    def last_stable_offset(self, high_watermark: int, stable_below: int = 0) -> int:
        """Return the first offset of a transaction whose marker is not below the high watermark or `stable_below`."""
        offsets = [high_watermark, *(batches[0].base for batches in self.open.values())]
        for ended in reversed(self.ended):
            if ended.marker.base < max(high_watermark, stable_below):
                break
            offsets += [batch.base for batch in ended.batches[:1]]
        return min(offsets)
