"""Compare one log's in-memory state and indexes with the bytes in its segment files.

Invariants checked
- Offsets ascend without gaps (compacted logs may have gaps), and leader epochs never decrease.
- log start offset ≤ last stable offset ≤ high watermark ≤ log end offset.
- The leader epoch cache, the producer state, the last stable offset and the transaction index follow from the batches.
- No stored batch breaks the sequence, producer epoch or coordinator epoch rules.
- All data below the recovery point survives a power cut.
- Reads by offset and searches by timestamp return the right batch.

A log that was compacted or trimmed no longer shows its whole history, so the comparison is weaker for it.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable
from random import Random
from typing import TYPE_CHECKING, NoReturn

from tests.sim.universe.history import Violation
from tests.sim.universe.producer_model import SEQUENCES, ModelProducer, ProducerModel
from tests.sim.universe.stored import Batch, StoredLog, file_at, parse_batches, without_faults

if TYPE_CHECKING:
    from blumfeld.storage.log.unified_log import Log
    from blumfeld.storage.producer_state.state_manager import Producer
    from blumfeld.testing.simulation import SimulatedNode
    from blumfeld.testing.simulation.disk import SimulatedDisk

CACHED_BATCHES = 5
READ_CHECK_CHANCE = 0.05
"""The probability of checking reads after an append. Reads load indexes, so always checking would hide cold read bugs.
"""


class CheckedLog(StoredLog):
    """One open log of one process. `check` raises Violation."""

    def __init__(
        self,
        name: str,
        disk: SimulatedDisk,
        log: Log,
        random: Random,
        *,
        deleted_below: Callable[[], int] = lambda: 0,
        may_read: Callable[[], bool] = lambda: True,
    ) -> None:
        """Start observing a log.

        Args:
            deleted_below: returns the offset below which records may have been deleted on purpose.
            may_read: returns False while a read would reopen the files of a node that is shutting down.
        """
        super().__init__(disk, log)
        self.name = name
        self.model = ProducerModel()
        self.recovery_point = 0
        self.start = 0
        self.end = 0
        self._may_read = may_read
        self._deleted_below = deleted_below
        self._random = random
        self._applied = 0
        self._log_start = 0
        self._rewritten_at = 0

    @classmethod
    def of_node(cls, node: SimulatedNode, log: Log, random: Random, deleted_below: Callable[[], int]) -> CheckedLog:
        name = f"{log.topic_partition} on {node.host.name}"
        return cls(name, node.host.disk, log, random, deleted_below=deleted_below, may_read=lambda: node.is_up)

    def index_of(self, offset: int) -> int:
        """Return the index of the first batch that ends after `offset`."""
        return bisect_right(self.batches, offset, key=lambda batch: batch.end)

    def fail(self, what: str) -> NoReturn:
        raise Violation(f"{self.name}: {what}")

    def check(self) -> bool:
        """Check the log after a change. Return True if it was opened, truncated, compacted or trimmed."""
        log = self.log
        is_rewritten = self.refresh() or log.log_start_offset != self._log_start
        self._log_start, self.end = log.log_start_offset, log.log_end_offset
        if is_rewritten:
            self.start = self._contiguous_start()
            self.model, self._applied = ProducerModel(), self.index_of(self.start)
            self._rewritten_at = self.end
            self._check_files()
        has_grown = self._applied < len(self.batches)
        for index in range(self._applied, len(self.batches)):
            self._apply(index)
        self._applied = len(self.batches)
        self._check_offsets()
        if is_rewritten or has_grown:
            self._check_producers()
        if log.recovery_point != self.recovery_point:
            self.recovery_point = log.recovery_point
            if self.recovery_point > max(self.durable_end(), self.start):
                self.fail(f"the recovery point is {self.recovery_point}, but only {self.durable_end()} is durable")
        if self._random.random() < (0.7 if is_rewritten else READ_CHECK_CHANCE) and not self.lacks_a_file:
            self.check_reads()
        return is_rewritten

    def _contiguous_start(self) -> int:
        """Return the log start offset, skipping deleted segments that a power cut brought back before a gap."""
        bases = [
            segment.base_offset for segment in self.log.segments[1:] if segment.base_offset <= self._deleted_below()
        ]
        ends = {batch.end for batch in self.batches}
        return max([self._log_start, *(base for base in bases if base not in ends)])

    @property
    def is_whole(self) -> bool:
        return self.start == 0 and not self.log.config.compact and not self.lacks_a_file

    def _check_files(self) -> None:
        for segment in self.log.segments:
            file = file_at(self.disk, segment.data.path)
            if file is not None and any(file.content[segment.size :]):
                self.fail(f"{segment.data.path} has data after the end of its segment")

    def _apply(self, index: int) -> None:
        batch, is_compacted = self.batches[index], self.log.config.compact
        if index and batch.base > self.start:
            previous = self.batches[index - 1]
            has_gap = batch.base > previous.end and not is_compacted
            if has_gap or batch.base < previous.end or batch.leader_epoch < previous.leader_epoch:
                self.fail(f"{batch} follows {previous}")
        for offset in (max(batch.base, self.start), batch.end - 1):
            # A restart can bring back deleted records, but not their epochs, if the start offset was not checkpointed.
            if self.log.epochs.epoch_at(offset) != batch.leader_epoch and offset >= self._deleted_below():
                self.fail(f"the leader epoch cache {self.log.epochs.entries} contradicts {batch}")
        reason = None if is_compacted else self.model.why_invalid(batch)
        if reason is not None:
            self.fail(f"{batch} was appended although {reason}")
        self.model.apply(batch)

    def _check_offsets(self) -> None:
        log = self.log
        stable, high_watermark = log.last_stable_offset, log.high_watermark
        if not self._log_start <= stable <= high_watermark <= self.end or log.recovery_point > self.end:
            self.fail(
                f"start {self.start}, last stable offset {stable}, high watermark {high_watermark}, "
                f"recovery point {log.recovery_point} and end {self.end} are out of order"
            )
        stored_end = max(self.batches[-1].end if self.batches else 0, log.segments[-1].base_offset)
        if stored_end != self.end:
            self.fail(f"the log end offset is {self.end}, but the files end at {stored_end}")
        if log.epochs.entries and log.epochs.entries[-1][1] > self.end:
            self.fail(f"the leader epoch cache {log.epochs.entries} reaches beyond the end {self.end}")
        if log.latest_epoch != log.epochs.latest:
            self.fail(f"the latest leader epoch is {log.latest_epoch}, but the cache is {log.epochs.entries}")
        # As in Apache Kafka, a producer snapshot omits transactions whose marker is above the high watermark.
        highest = max(self.model.last_stable_offset(high_watermark, self._rewritten_at), self.start)
        expected = self.model.last_stable_offset(high_watermark)
        if stable > highest or (stable < expected and self.is_whole):
            self.fail(f"the last stable offset is {stable}, expected {expected} (high watermark {high_watermark})")

    def _check_producers(self) -> None:
        actual = self.log.producers.by_id
        for producer_id, producer in actual.items():
            is_invented = producer_id not in self.model.producers and self.is_whole
            if is_invented or max(producer.last_offset, producer.txn_first_offset) >= self.end:
                self.fail(f"{producer} refers to batches that are not in the log, which ends at {self.end}")
        for producer_id, expected in self.model.producers.items():
            if producer_id not in actual:
                self.fail(f"the state of producer {producer_id} is missing")
            self._check_producer(actual[producer_id], expected)

    def _check_producer(self, actual: Producer, expected: ModelProducer) -> None:
        if actual.epoch != expected.epoch:
            self.fail(f"{actual} should have epoch {expected.epoch}")
        if actual.coordinator_epoch != expected.coordinator_epoch and expected.coordinator_epoch >= 0:
            self.fail(f"{actual} should have coordinator epoch {expected.coordinator_epoch}")
        first = next((batch.base for batch in self.model.open.get(actual.producer_id, ())), -1)
        if actual.txn_first_offset != first and (first < 0 or not 0 <= actual.txn_first_offset < self.start):
            self.fail(f"{actual} should have its open transaction at {first}")
        cached = [(b.first_sequence, b.last_sequence, b.first_offset, b.last_offset + 1) for b in actual.batches]
        stored = [_sequence_range(batch) for batch in expected.batches[-CACHED_BATCHES:]]
        count = CACHED_BATCHES if self.is_whole and actual.has_all_batches else 1
        if (stored or self.is_whole) and cached[-count:] != stored[-count:]:
            self.fail(f"producer {actual.producer_id} has the cached batches {cached}, expected {stored}")

    def check_reads(self) -> None:
        """Check the offset, time and transaction indexes through the log's own read path."""
        live = self.batches[self.index_of(self.start) :]
        if not live or self.log.offline or not self._may_read():
            return
        with without_faults(self.disk):
            for batch in (self._random.choice(live), self._random.choice(live[-3:])):
                self._check_read(batch, self._random.randrange(max(batch.base, self.start), batch.end))
            self._check_search(live)
            if self.model.ended:
                self._check_aborted(self.start, self.end)
                first, last = sorted(self._random.choices(live, k=2))
                self._check_aborted(max(first.base, self.start), last.end)

    def _check_read(self, expected: Batch, offset: int) -> None:
        result = self.log.read(offset, 1)
        if result.blocking_read is None:
            found = next(parse_batches(bytes(result.records)), None)
            if found != expected:
                self.fail(f"a read at {offset} returned {found or result.error.name}, expected {expected}")

    def _check_search(self, live: list[Batch]) -> None:
        records = [record for batch in live for record in batch.records if record.offset >= self.start]
        if not records:
            return
        timestamp = self._random.choice(records).timestamp
        expected = next(record.offset for record in records if record.timestamp >= timestamp)
        result = self.log.offset_for_timestamp(timestamp)
        if result.blocking_read is None and (result.found is None or result.found.offset != expected):
            self.fail(f"a search for timestamp {timestamp} returned {result.found}, expected offset {expected}")

    def _check_aborted(self, start: int, end: int) -> None:
        indexed = {(t.producer_id, t.last_offset): t.first_offset for t in self.log.aborted_transactions(start, end)}
        for ended in self.model.ended:
            first = indexed.pop((ended.producer_id, ended.marker.base), None)
            if first is not None and ended.committed:
                self.fail(f"the transaction index lists the committed {ended.marker} as aborted")
            if ended.committed or not ended.batches or ended.marker.base < start or ended.batches[0].base >= end:
                continue
            expected = ended.batches[0].base
            if first is None or first > expected or (first < expected and self.is_whole):
                self.fail(f"the transaction aborted by {ended.marker} starts at {expected}, but the index has {first}")
        if indexed:
            self.fail(f"the transaction index lists {indexed}, but the log has no such markers")


def _sequence_range(batch: Batch) -> tuple[int, int, int, int]:
    last = -1 if batch.sequence < 0 else (batch.sequence + batch.end - batch.base - 1) % SEQUENCES
    return batch.sequence, last, batch.base, batch.end
