"""Tracks transactions during a compaction pass, to find aborted data and markers that are no longer needed.

Batches must be passed in offset order.

Invariants:
- A batch counts as aborted only if it lies within the offset range of an aborted transaction of its producer.
- A marker can be removed only if the pass has seen no data batch of the marker's transaction. Otherwise consumers could
  treat the data as undecided or as part of another transaction.
"""

from __future__ import annotations

from blumfeld.protocol.batch import RecordBatch
from blumfeld.storage.errors import CorruptLog
from blumfeld.storage.log.results import AbortedTransaction


class CleanedTransactions:
    """The transaction state of one pass over a log (Kafka's `CleanedTransactionMetadata`).

    `kept` lists the aborted transactions whose markers are retained, in marker order.
    """

    __slots__ = ("_aborted", "_committed", "_next", "_upcoming", "kept")

    def __init__(self, aborted: list[AbortedTransaction]) -> None:
        """Start tracking an offset range for compaction. `aborted` lists the aborted transactions that overlap it."""
        self._upcoming = sorted(aborted, key=lambda transaction: transaction.first_offset)
        self._next = 0
        self._aborted: dict[int, tuple[AbortedTransaction, bool]] = {}
        """Each producer's current aborted transaction, by producer ID.

        Each entry also records whether the compaction has seen a batch of that transaction.
        """
        self._committed: set[int] = set()
        self.kept: list[AbortedTransaction] = []

    def on_data_batch(self, batch: RecordBatch) -> bool:
        """Process a data batch and return whether it belongs to an aborted transaction."""
        self._advance(batch.last_offset)
        if not batch.is_transactional:
            return False
        known = self._aborted.get(batch.producer_id)
        if known is None or known[0].last_offset < batch.base_offset:
            self._committed.add(batch.producer_id)
            return False
        self._aborted[batch.producer_id] = (known[0], True)
        return True

    def on_control_batch(self, batch: RecordBatch) -> bool:
        """Process a control batch and return whether compaction can remove it.

        It can be removed if it is empty or if no data batch of its transaction remains.
        """
        from blumfeld.protocol.records import ControlType, control_type

        self._advance(batch.last_offset)
        kind = control_type(batch) if batch.record_count else None
        if kind is ControlType.ABORT:
            self._on_marker(batch, is_abort=True)
            transaction, seen = self._aborted.pop(batch.producer_id, (None, False))
            if transaction is None or not seen:
                return True
            self.kept.append(transaction)
            return False
        if kind is ControlType.COMMIT:
            self._on_marker(batch, is_abort=False)
            if batch.producer_id in self._committed:
                self._committed.discard(batch.producer_id)
                return False
            return True
        return batch.record_count == 0

    def _on_marker(self, batch: RecordBatch, *, is_abort: bool) -> None:
        """Let a subclass inspect a transaction marker without decoding it again."""

    def _advance(self, offset: int) -> None:
        while self._next < len(self._upcoming) and self._upcoming[self._next].first_offset <= offset:
            transaction = self._upcoming[self._next]
            before = self._aborted.get(transaction.producer_id)
            if before is None or before[0].last_offset < transaction.first_offset:
                self._aborted[transaction.producer_id] = (transaction, False)
            self._next += 1


class CheckedTransactions(CleanedTransactions):
    """Also checks the transaction indexes, which have no checksum, against the transaction markers.

    The indexes must list a batch as aborted if and only if the next marker of its producer is an ABORT marker. Empty
    batches and batches below the log start offset are exempt, because a healthy log may have no index entry for them.
    """

    __slots__ = ("_directory", "_log_start_offset", "_unchecked")

    def __init__(self, aborted: list[AbortedTransaction], log_start_offset: int, directory: str) -> None:
        super().__init__(aborted)
        self._log_start_offset = log_start_offset
        self._directory = directory
        self._unchecked: dict[int, set[bool]] = {}
        """The results of `on_data_batch` since each producer's last marker, by producer ID."""

    def awaits_markers(self) -> bool:
        """Return whether the pass has seen records of a transaction, but not yet its marker."""
        return bool(self._unchecked)

    def on_batch(self, batch: RecordBatch) -> None:
        """Process a data batch or a control batch."""
        if batch.is_control:
            self.on_control_batch(batch)
        else:
            self.on_data_batch(batch)

    def on_data_batch(self, batch: RecordBatch) -> bool:
        """Process a data batch and return whether the indexes list it as aborted."""
        is_aborted = super().on_data_batch(batch)
        if batch.is_transactional and batch.record_count and batch.last_offset >= self._log_start_offset:
            self._unchecked.setdefault(batch.producer_id, set()).add(is_aborted)
        return is_aborted

    def _on_marker(self, batch: RecordBatch, *, is_abort: bool) -> None:
        if (not is_abort) in self._unchecked.pop(batch.producer_id, ()):
            raise CorruptLog(
                f"a .txnindex file in {self._directory} is missing or damaged: the index contradicts the "
                f"{'ABORT' if is_abort else 'COMMIT'} marker of producer {batch.producer_id} at offset "
                f"{batch.base_offset}. To rebuild the index, stop the broker, delete the files *index in that "
                "directory, and start the broker"
            )
