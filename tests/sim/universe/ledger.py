"""The committed history of one partition: every batch that was ever below a leader's high watermark.

Invariants checked
- Committed batches never change, and every replica agrees with them below its own high watermark.
- Compaction removes a record only if it was aborted or if a later committed record has the same key.
"""

from __future__ import annotations

from bisect import bisect_right
from typing import TYPE_CHECKING

from tests.sim.universe.producer_model import EndedTransaction, ProducerModel

if TYPE_CHECKING:
    from tests.sim.universe.log_checks import CheckedLog
    from tests.sim.universe.stored import Batch, StoredRecord


class Ledger:
    """The committed batches of one partition, which are never truncated, deleted or compacted."""

    def __init__(self) -> None:
        self.batches: list[Batch] = []
        self.end = 0
        self.leader_epoch = -1
        """The highest leader epoch in which the ledger grew."""
        self.model = ProducerModel()
        self.records: dict[int, StoredRecord] = {}
        """Data records by offset."""
        self.outcomes: dict[int, bool] = {}
        """Whether the data record at an offset is visible with read_committed; absent while its transaction is open."""
        self._latest: dict[bytes | None, int] = {}

    def batch_at(self, offset: int) -> Batch:
        """Return the batch that contains a committed offset."""
        return self.batches[bisect_right(self.batches, offset, key=lambda batch: batch.end)]

    def extend(
        self, leader: CheckedLog, high_watermark: int, epoch: int
    ) -> list[tuple[Batch, EndedTransaction | None]]:
        """Add the leader's newly committed batches. Return each with the transaction that it ends."""
        added = []
        for batch in leader.batches[leader.index_of(self.end) : leader.index_of(high_watermark)]:
            if batch.base != self.end:
                leader.fail(f"the leader committed {batch}, but the committed history ends at {self.end}")
            self.batches.append(batch)
            self.end, self.leader_epoch = batch.end, max(epoch, self.leader_epoch)
            ended = self.model.apply(batch)
            if not batch.is_control:
                self.records.update((record.offset, record) for record in batch.records)
                if not batch.is_transactional:
                    self._decide(batch, committed=True)
            elif ended is not None:
                for earlier in ended.batches:
                    self._decide(earlier, committed=ended.committed)
            added.append((batch, ended))
        if self.end < high_watermark:
            leader.fail(f"the high watermark is {high_watermark}, but the leader's batches end at {self.end}")
        return added

    def _decide(self, batch: Batch, *, committed: bool) -> None:
        for record in batch.records:
            self.outcomes[record.offset] = committed
            if committed and record.offset > self._latest.get(record.key, -1):
                self._latest[record.key] = record.offset

    def check_replica(self, replica: CheckedLog, start: int, end: int, reason: str) -> None:
        """Check that a replica has the committed batches from `start` up to `end`. `reason` says why it must."""
        start = max(start, replica.start)
        if start >= end:
            return
        if end > self.end:
            replica.fail(f"{reason}, but only offsets below {self.end} are committed")
        if replica.end < end:
            replica.fail(f"{reason}, but its log ends at {replica.end} and offsets below {end} are committed")
        stored = {batch.base: batch for batch in replica.batches[replica.index_of(start) : replica.index_of(end) + 1]}
        for expected in self.batches[bisect_right(self.batches, start, key=lambda batch: batch.end) :]:
            if expected.end > end:
                break
            found = stored.pop(expected.base, None)
            if found != expected and not (replica.log.config.compact and self._is_compacted(expected, found)):
                replica.fail(f"{reason}, but it has {found or 'nothing'} instead of the committed {expected}")
        for found in stored.values():
            if found.end <= end:
                replica.fail(f"{reason}, but its {found} was never committed")

    def _is_compacted(self, original: Batch, found: Batch | None) -> bool:
        """Return whether correct compaction can turn `original` into `found`."""
        if found is not None and (found[:8] != original[:8] or not set(found.records) <= set(original.records)):
            return False
        removed = set(original.records).difference(() if found is None else found.records)
        if original.is_control:
            return not removed  # delete.retention.ms is much longer than a run.
        return all(
            self.outcomes.get(record.offset) is False
            or (record.offset in self.outcomes and record.offset < self._latest[record.key])
            for record in removed
        )
