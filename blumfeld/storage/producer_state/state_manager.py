"""Tracks the producers that write to a log: their epochs, sequences and transactions (KIP-98, KIP-890).

For each producer ID, the state holds the epoch, the last five batches and the first offset of any open transaction. It
also holds the pending transaction verifications and the unreplicated transactions, which have ended but whose markers
are not yet below the high watermark. Data records are never decoded.

Invariants:
- The state reflects the log below `end_offset`, apart from expired producers. Batches are validated on working
  ("staged") copies of their producers' states. The copies replace the originals only after the write. The append fast
  path needs no copy, because its validation only reads the state.
- A producer with an open transaction never expires.
- `ongoing`, the table of open transactions, is ordered by first offset.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

from collections import deque
from struct import Struct
from typing import TYPE_CHECKING, Final

from blumfeld.protocol.batch import (
    APPEND_TIME_FLAG,
    CODEC_MASK,
    CONTROL_FLAG,
    NO_SEQUENCE,
    TRANSACTIONAL_FLAG,
    RecordBatch,
)
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from collections.abc import Sequence

    from blumfeld.storage.segment.scan import HeaderFields

BATCHES_KEPT: Final = 5
MAX_SEQUENCE: Final = 0x7FFFFFFF
MAX_EPOCH: Final = 0x7FFF
_marker_value = Struct(">hi")
_unpack_standard_marker = Struct(">61x5s2xhB2xiB").unpack_from
"""A function that unpacks a transaction marker batch in the usual layout without decoding its record.

It returns the record's first bytes, the control type, the value length, the coordinator epoch and the header count.
"""
STANDARD_MARKER_SIZE: Final = 78

Rejection = tuple[ErrorCode, str]


class WrittenBatch:
    """The sequences, offsets and timestamp of one of a producer's recent batches."""

    __slots__ = ("first_sequence", "last_offset", "last_sequence", "offset_delta", "timestamp")

    def __init__(
        self, first_sequence: int, last_sequence: int, last_offset: int, offset_delta: int, timestamp: int
    ) -> None:
        self.first_sequence = first_sequence
        self.last_sequence = last_sequence
        self.last_offset = last_offset
        self.offset_delta = offset_delta
        self.timestamp = timestamp

    @property
    def first_offset(self) -> int:
        return self.last_offset - self.offset_delta


class Producer:
    """The state of one producer ID in one log (Kafka's `ProducerStateEntry`).

    `last_sequence` and `last_offset` are -1 until the producer writes a data batch in its current epoch. A snapshot
    stores only the last batch, so `has_all_batches` is false after one is loaded. It becomes true once
    `batch_recovery.py` has searched the log for the earlier batches.
    """

    __slots__ = (
        "batches",
        "coordinator_epoch",
        "epoch",
        "has_all_batches",
        "last_timestamp",
        "producer_id",
        "txn_first_offset",
    )

    def __init__(self, producer_id: int) -> None:
        self.producer_id = producer_id
        self.epoch = -1
        self.coordinator_epoch = -1
        self.last_timestamp = -1
        self.txn_first_offset = -1
        self.has_all_batches = True
        self.batches: deque[WrittenBatch] = deque(maxlen=BATCHES_KEPT)

    @property
    def last_sequence(self) -> int:
        return self.batches[-1].last_sequence if self.batches else -1

    @property
    def last_offset(self) -> int:
        return self.batches[-1].last_offset if self.batches else -1

    @property
    def offset_delta(self) -> int:
        return self.batches[-1].offset_delta if self.batches else 0

    def copy(self) -> Producer:
        """Return an independent copy on which an append can be validated."""
        other = Producer(self.producer_id)
        other.epoch = self.epoch
        other.coordinator_epoch = self.coordinator_epoch
        other.last_timestamp = self.last_timestamp
        other.txn_first_offset = self.txn_first_offset
        other.has_all_batches = self.has_all_batches
        other.batches.extend(self.batches)
        return other

    def continues(self, epoch: int, sequence: int, transactional: bool) -> bool:
        """Return whether a batch directly continues this producer's sequence in the same epoch.

        The result is False if the sequence number wraps around or the batch starts a new transaction.
        """
        batches = self.batches
        return (
            epoch == self.epoch
            and len(batches) > 0
            and batches[-1].last_sequence + 1 == sequence
            and sequence > 0
            and (self.txn_first_offset >= 0) is transactional
        )

    def duplicate_of(self, epoch: int, first_sequence: int, last_sequence: int) -> WrittenBatch | None:
        """Return the recent batch with exactly this epoch and sequence range, or None."""
        if epoch == self.epoch:
            for batch in self.batches:
                if batch.first_sequence == first_sequence and batch.last_sequence == last_sequence:
                    return batch
        return None

    def add(self, epoch: int, last_sequence: int, last_offset: int, offset_delta: int, timestamp: int) -> None:
        """Add a batch that was written to the log to this producer's list of recent batches."""
        if epoch != self.epoch:
            self.batches.clear()
            self.epoch = epoch
        first_sequence = -1 if last_sequence < 0 else (last_sequence - offset_delta) & MAX_SEQUENCE
        self.batches.append(WrittenBatch(first_sequence, last_sequence, last_offset, offset_delta, timestamp))
        self.last_timestamp = timestamp

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Producer) and self.as_tuple() == other.as_tuple()

    def as_tuple(self) -> tuple[int, int, int, int, int, int, int, int]:
        """Return the fields of the producer's snapshot entry, in file order."""
        return (
            self.producer_id,
            self.epoch,
            self.last_sequence,
            self.last_offset,
            self.offset_delta,
            self.last_timestamp,
            self.coordinator_epoch,
            self.txn_first_offset,
        )

    def __repr__(self) -> str:
        names = (
            "producer_id epoch last_sequence last_offset offset_delta last_timestamp coordinator_epoch txn_first_offset"
        )
        return f"Producer({', '.join(f'{name}={getattr(self, name)}' for name in names.split())})"


class CompletedTransaction:
    """A committed or aborted transaction. `last_offset` is the offset of its marker."""

    __slots__ = ("aborted", "first_offset", "last_offset", "producer_id")

    def __init__(self, producer_id: int, first_offset: int, last_offset: int, aborted: bool) -> None:
        self.producer_id = producer_id
        self.first_offset = first_offset
        self.last_offset = last_offset
        self.aborted = aborted


class Verification:
    """A token that allows a transaction's first write once the coordinator has verified the transaction (KIP-890).

    Kafka calls this token a verification guard. Guards are compared by identity. `bumped` is true if the producer's
    epoch increases with each transaction (transaction version 2).
    """

    __slots__ = ("bumped", "epoch", "lowest_sequence", "since_ms")

    def __init__(self, epoch: int, lowest_sequence: int, since_ms: int, *, bumped: bool = False) -> None:
        self.epoch = epoch
        self.lowest_sequence = lowest_sequence
        self.since_ms = since_ms
        self.bumped = bumped


class ProducerStates:
    """The state of all producers of one log (Kafka's `ProducerStateManager`)."""

    __slots__ = ("by_id", "end_offset", "ongoing", "snapshot_offset", "unreplicated", "verifications")

    def __init__(self, end_offset: int = 0) -> None:
        self.by_id: dict[int, Producer] = {}
        self.ongoing: dict[int, int] = {}
        """Maps the first offset of each open transaction to its producer ID."""
        self.unreplicated: list[tuple[int, int]] = []
        """The first offset and marker offset of each completed transaction whose marker is not committed yet."""
        self.verifications: dict[int, Verification] = {}
        self.end_offset = end_offset
        self.snapshot_offset = -1
        """The offset of the newest snapshot file, or -1 if there is none."""

    @property
    def first_unstable_offset(self) -> int:
        """The first offset of the oldest unstable transaction, or -1 if there is none.

        A transaction is unstable while it is open, and afterwards until its marker is below the high watermark.
        """
        first = next(iter(self.ongoing)) if self.ongoing else -1
        if self.unreplicated:
            earliest = min(self.unreplicated)[0]
            if first < 0 or earliest < first:
                return earliest
        return first

    def high_watermark_moved(self, high_watermark: int) -> None:
        """Stop tracking the completed transactions whose markers are now below the high watermark.

        Those transactions no longer hold back the last stable offset.
        """
        self.unreplicated = [entry for entry in self.unreplicated if entry[1] >= high_watermark]

    def expire(self, now_ms: int, after_ms: int) -> int:
        """Remove the producers that have been idle for `after_ms`, and return their number."""
        for producer in self.by_id.values():
            if producer.last_timestamp < 0:  # its batch header had no max timestamp: count from now
                producer.last_timestamp = now_ms
        expired = [
            producer_id
            for producer_id, producer in self.by_id.items()
            if producer.txn_first_offset < 0 and now_ms - producer.last_timestamp >= after_ms
        ]
        for producer_id in expired:
            del self.by_id[producer_id]
        for producer_id, verification in list(self.verifications.items()):
            if now_ms - verification.since_ms >= after_ms:
                del self.verifications[producer_id]
        return len(expired)

    def expire_restored(self, now_ms: int, after_ms: int) -> None:
        """Remove the expired producers that a startup has restored from a snapshot, as Apache Kafka does.

        The time is capped at the newest producer's timestamp. A producer that writes records with old timestamps may
        be about to retry a batch, so it is not removed merely because the broker has restarted.
        """
        newest_ms = max([producer.last_timestamp for producer in self.by_id.values()], default=0)
        limit_ms = min(now_ms, newest_ms) - after_ms
        for producer in list(self.by_id.values()):
            is_idle = producer.txn_first_offset < 0 and producer.last_offset < self.snapshot_offset
            if is_idle and 0 <= producer.last_timestamp <= limit_ms:
                del self.by_id[producer.producer_id]

    def clear(self, end_offset: int) -> None:
        """Reset the state to that of an empty log that ends at `end_offset`."""
        self.by_id.clear()
        self.ongoing.clear()
        self.unreplicated.clear()
        self.end_offset = end_offset
        self.snapshot_offset = -1

    def restore(self, producers: list[Producer], end_offset: int) -> None:
        """Replace the state with the producers from a snapshot."""
        self.clear(end_offset)
        for producer in producers:
            producer.has_all_batches = False
            self.by_id[producer.producer_id] = producer
        open_transactions = [(p.txn_first_offset, p.producer_id) for p in producers if p.txn_first_offset >= 0]
        self.ongoing = dict(sorted(open_transactions))

    # Verification of transactional writes (KIP-890).
    def has_ongoing_transaction(self, producer_id: int, epoch: int) -> bool:
        """Return whether the producer has an open transaction in this log with the given epoch."""
        producer = self.by_id.get(producer_id)
        return producer is not None and producer.txn_first_offset >= 0 and producer.epoch == epoch

    def is_fenced(self, producer_id: int, epoch: int) -> bool:
        """Return whether the producer has already written to this log with an epoch higher than `epoch`."""
        producer = self.by_id.get(producer_id)
        return producer is not None and epoch < producer.epoch

    def start_verification(
        self, producer_id: int, epoch: int, sequence: int, now_ms: int, *, bumped: bool = False
    ) -> Verification | None:
        """Start verifying a transaction, and return a guard (a token) to pass to the transaction's first append.

        Return None if the transaction is already open in this log. `bumped` is true if the producer's epoch increases
        with each transaction.
        """
        if self.has_ongoing_transaction(producer_id, epoch):
            return None
        verification = self.verifications.get(producer_id)
        if verification is None or epoch > verification.epoch:
            verification = self.verifications[producer_id] = Verification(epoch, sequence, now_ms, bumped=bumped)
        elif epoch == verification.epoch and sequence < verification.lowest_sequence:
            verification.lowest_sequence = sequence
        return verification

    def producer_starting_transaction(
        self, producer_id: int, epoch: int, sequence: int, verification: Verification
    ) -> Producer | None:
        """Return the producer's state if a batch validly starts a new transaction, and None otherwise.

        The transaction must have been verified, and the batch must be next in sequence in the producer's current epoch.
        """
        producer = self.by_id.get(producer_id)
        if (
            producer is not None
            and verification is self.verifications.get(producer_id)
            and epoch == producer.epoch
            and producer.txn_first_offset < 0
            and sequence == producer.last_sequence + 1
            and (sequence > 0 or not producer.batches)
            and sequence <= verification.lowest_sequence
        ):
            return producer
        return None

    def begin_transaction(self, producer: Producer, first_offset: int) -> None:
        """Record that the first batch of a verified transaction was written at `first_offset`."""
        producer.txn_first_offset = first_offset
        self.ongoing[first_offset] = producer.producer_id
        del self.verifications[producer.producer_id]

    def end_verification(self, batch: RecordBatch) -> None:
        """Remove a producer's verification guard (KIP-890) after its transactional batch or marker is written.

        There is one exception. With transaction version 2, the marker that ends a transaction already has the epoch of
        the next transaction. If the guard has that same epoch, it belongs to the next transaction and is kept.
        """
        verification = self.verifications.get(batch.producer_id)
        if verification is None:
            return
        if verification.bumped and batch.is_control and batch.producer_epoch == verification.epoch:
            return
        del self.verifications[batch.producer_id]

    def get_or_create(self, producer_id: int) -> Producer:
        """Return the state of a producer, creating an empty one if the producer ID is unknown."""
        producer = self.by_id.get(producer_id)
        if producer is None:
            producer = self.by_id[producer_id] = Producer(producer_id)
        return producer

    # Appends validate batches on staged copies, write them, and then adopt the copies.
    def stage(self, producer_id: int, staged: dict[int, Producer]) -> Producer:
        """Return a working copy of a producer's state, on which an append is validated.

        The copy is created for the producer's first batch in the append, and is kept in `staged`.
        """
        copy = staged.get(producer_id)
        if copy is None:
            known = self.by_id.get(producer_id)
            copy = staged[producer_id] = known.copy() if known is not None else Producer(producer_id)
        return copy

    def adopt(self, staged: dict[int, Producer], completed: Sequence[CompletedTransaction] = ()) -> None:
        """Replace the producers' states with their working copies, after the batches have been written.

        `completed` lists the transactions that these batches end. Those transactions stay open until `complete` is
        called. A follower appends many batches at once, so one append can start several transactions and also end them.
        Every transaction that the batches start, even one in `completed`, is therefore added to `ongoing` (the table of
        open transactions). They are added in the order of their first offsets.
        """
        begun = [(transaction.first_offset, transaction.producer_id) for transaction in completed]
        for producer_id, producer in staged.items():
            if producer.txn_first_offset >= 0:
                begun.append((producer.txn_first_offset, producer_id))
            self.by_id[producer_id] = producer
        for first_offset, producer_id in sorted(begun):
            self.ongoing.setdefault(first_offset, producer_id)

    def last_stable_offset_after(self, completed: CompletedTransaction) -> int:
        """Return the last stable offset that results from completing a transaction.

        The transaction index stores this value for each aborted transaction.
        """
        end = completed.last_offset + 1
        for first_offset in self.ongoing:
            if first_offset != completed.first_offset:
                return min(first_offset, end)
        return end

    def complete(self, completed: CompletedTransaction) -> None:
        """Mark a transaction as completed.

        The last stable offset does not advance past the transaction until its marker is below the high watermark.
        """
        self.ongoing.pop(completed.first_offset, None)
        self.unreplicated.append((completed.first_offset, completed.last_offset))


def stage_data(
    producer: Producer,
    batch: RecordBatch,
    first_offset: int,
    *,
    sequences: bool,
    fenced: bool = True,
    verification: Verification | None = None,
) -> Rejection | None:
    """Validate a data batch and apply it to its producer's state.

    Return an error code and message if the batch is rejected, and None otherwise. `sequences` enables the sequence
    checks; pass True for batches from clients. `fenced` enables the epoch and transaction checks; pass False for
    batches that a leader has already accepted.
    """
    epoch = batch.producer_epoch
    if fenced and epoch < producer.epoch:
        return ErrorCode.INVALID_PRODUCER_EPOCH, (
            f"producer {batch.producer_id} sent epoch {epoch}, which is lower than its current epoch {producer.epoch}"
        )
    if sequences:
        rejection = _check_sequence(producer, batch, verification)
        if rejection is not None:
            return rejection
    transactional = batch.attributes & TRANSACTIONAL_FLAG != 0
    if producer.txn_first_offset >= 0 and not transactional:
        if fenced:
            return ErrorCode.INVALID_TXN_STATE, (
                f"producer {batch.producer_id} has a transaction open since offset {producer.txn_first_offset}, "
                "but the batch is not transactional"
            )
    elif transactional and producer.txn_first_offset < 0:
        producer.txn_first_offset = first_offset
    delta = batch.last_offset_delta
    producer.add(epoch, batch.last_sequence, first_offset + delta, delta, batch.max_timestamp)
    return None


def _check_sequence(producer: Producer, batch: RecordBatch, verification: Verification | None) -> Rejection | None:
    sequence, epoch = batch.base_sequence, batch.producer_epoch
    if verification is not None and verification.bumped and sequence > 0 and not producer.batches:
        reason = "the producer's first batch in this partition and epoch must have sequence 0"
    elif verification is not None and sequence > verification.lowest_sequence:
        reason = f"the transaction's first batch has sequence {verification.lowest_sequence}"
    elif epoch != producer.epoch:
        if sequence == 0 or producer.epoch < 0:  # An unknown producer may start at any sequence.
            return None
        reason = f"the new epoch {epoch} (after {producer.epoch}) must start at sequence 0"
    else:
        last_sequence = producer.last_sequence
        if sequence == last_sequence + 1 or (sequence == 0 and last_sequence == MAX_SEQUENCE):
            return None
        reason = f"the producer's last sequence was {last_sequence}"
    return ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, (
        f"producer {batch.producer_id} (epoch {epoch}) sent sequence {sequence}, but {reason}"
    )


def stage_marker(
    producer: Producer, batch: RecordBatch, offset: int, *, fenced: bool = True, bumped: bool = False
) -> CompletedTransaction | Rejection | None:
    """Validate a transaction marker and apply it to a working copy of its producer's state.

    Return the transaction that the marker ends, or an error code and message if the marker is rejected. Return None if
    the transaction has no data in this log, or if compaction has removed the marker's record.

    `bumped` is true if every marker increases the producer epoch (transaction version 2). In that case, a marker that
    has the same epoch as the open transaction is a late duplicate, and is rejected.
    """
    marker = read_marker(batch)
    if marker is None:
        return None
    aborted, coordinator_epoch, timestamp = marker
    late = bumped and batch.producer_epoch == producer.epoch < MAX_EPOCH and producer.txn_first_offset >= 0
    if fenced and (batch.producer_epoch < producer.epoch or late):
        return ErrorCode.INVALID_PRODUCER_EPOCH, (
            f"the marker for producer {batch.producer_id} has the stale epoch {batch.producer_epoch}; the "
            f"producer's current epoch is {producer.epoch}"
        )
    if fenced and coordinator_epoch < producer.coordinator_epoch:
        return ErrorCode.TRANSACTION_COORDINATOR_FENCED, (
            f"the marker for producer {batch.producer_id} has the stale coordinator epoch "
            f"{coordinator_epoch}; the current one is {producer.coordinator_epoch}"
        )
    completed = None
    if producer.txn_first_offset >= 0:
        completed = CompletedTransaction(batch.producer_id, producer.txn_first_offset, offset, aborted)
    if batch.producer_epoch != producer.epoch:
        producer.batches.clear()
        producer.epoch = batch.producer_epoch
    producer.coordinator_epoch = coordinator_epoch
    producer.txn_first_offset = -1
    producer.last_timestamp = timestamp
    return completed


def read_marker(batch: RecordBatch) -> tuple[bool, int, int] | None:
    """Parse a transaction marker into the tuple (aborted, coordinator epoch, timestamp).

    Return None if the control batch is empty or is not a transaction marker.
    """
    is_nonstandard = batch.attributes & (CODEC_MASK | APPEND_TIME_FLAG)
    if batch.length == STANDARD_MARKER_SIZE and batch.record_count == 1 and not is_nonstandard:
        lengths, kind, value_length, coordinator_epoch, headers = _unpack_standard_marker(batch.buffer, batch.position)
        if lengths == b"\x20\0\0\0\x08" and value_length == 12 and kind in (0, 1) and not headers:
            return kind == 0, coordinator_epoch, batch.base_timestamp
    from blumfeld.protocol.records import ControlType, read_control_records

    for record, kind in read_control_records(batch):
        if kind not in (ControlType.ABORT, ControlType.COMMIT) or record.value is None:
            return None
        return kind is ControlType.ABORT, _marker_value.unpack_from(record.value)[1], record.timestamp
    return None


def replay(states: ProducerStates, batch: RecordBatch) -> tuple[CompletedTransaction, int] | None:
    """Apply a batch that is already in the log to the producer state, without validation.

    If the batch ends a transaction, return that transaction and the resulting last stable offset. The transaction index
    stores both.
    """
    result = None
    if batch.producer_id >= 0:
        producer = states.get_or_create(batch.producer_id)
        if batch.attributes & CONTROL_FLAG:
            completed = stage_marker(producer, batch, batch.base_offset, fenced=False)
            if isinstance(completed, CompletedTransaction):
                result = completed, states.last_stable_offset_after(completed)
                states.complete(completed)
        else:
            stage_data(producer, batch, batch.base_offset, sequences=False, fenced=False)
            if producer.txn_first_offset >= 0:
                states.ongoing.setdefault(producer.txn_first_offset, batch.producer_id)
        if batch.attributes & TRANSACTIONAL_FLAG:
            states.end_verification(batch)
    states.end_offset = batch.last_offset + 1
    return result


def replay_plain(states: ProducerStates, recent: dict[int, list[HeaderFields]]) -> None:
    """Apply non-transactional batches to the producer state during recovery or replication, without validation.

    `recent` maps each producer ID to the headers of its latest batches. This function clears `recent` when it is done.
    """
    for producer_id, headers in recent.items():
        producer = states.get_or_create(producer_id)
        for first, _, _, _, _, _, delta, _, timestamp, _, epoch, sequence, _ in headers[-BATCHES_KEPT:]:
            last_sequence = NO_SEQUENCE if sequence == NO_SEQUENCE else (sequence + delta) & MAX_SEQUENCE
            producer.add(epoch, last_sequence, first + delta, delta, timestamp)
    recent.clear()
