"""Implements the general append path: validation, recompression, transactions and rollback of failed writes.

An append validates all batches, rolls the segment if needed, writes once, and only then updates the log's state. The
fast paths, `Log.append_as_leader` and `_append_plain_fetched`, must never accept a batch that the general path rejects.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

import errno
import logging
from typing import TYPE_CHECKING, Final

from blumfeld.protocol.batch import (
    APPEND_TIME_FLAG,
    ATTRIBUTES_AT,
    CONTROL_FLAG,
    HEADER,
    HEADER_SIZE,
    MAGIC,
    PREFIX_SIZE,
    TRANSACTIONAL_FLAG,
    CorruptBatch,
    RecordBatch,
    is_torn,
    set_append_time,
    set_max_timestamp,
    set_offset_and_epoch,
)
from blumfeld.protocol.checksum import crc32c
from blumfeld.protocol.errors import ErrorCode
from blumfeld.storage.log import flush, invariants, log_validator, max_timestamps, new_logs
from blumfeld.storage.log.log_validator import AppendRejected, Origin
from blumfeld.storage.log.results import AbortedTransaction, AppendResult, Buffer
from blumfeld.storage.producer_state.batch_recovery import recover_batches
from blumfeld.storage.producer_state.state_manager import (
    MAX_SEQUENCE,
    CompletedTransaction,
    Producer,
    Verification,
    WrittenBatch,
    replay_plain,
    stage_data,
    stage_marker,
)
from blumfeld.storage.segment.index import MAX_RELATIVE_OFFSET
from blumfeld.storage.segment.log_segment import Segment

if TYPE_CHECKING:
    from blumfeld.storage.directories.memory_bound import MemoryBound
    from blumfeld.storage.log.record_validator import ValidatedRecords
    from blumfeld.storage.log.unified_log import Log
    from blumfeld.storage.segment.scan import HeaderFields

_logger = logging.getLogger("blumfeld.storage.appending")
_unpack_header: Final = HEADER.unpack_from


class _Staged:
    """The state changes that an append will apply once its bytes are written."""

    __slots__ = ("batch_infos", "completed", "producers")

    def __init__(self) -> None:
        self.batch_infos: list[tuple[int, int, int]] = []  # (size, last offset, max timestamp) of each batch
        self.producers: dict[int, Producer] = {}
        self.completed: list[CompletedTransaction] = []


def append_as_leader(
    log: Log,
    records: Buffer,
    leader_epoch: int,
    now_ms: int,
    origin: Origin,
    verification: Verification | None,
    transaction_version: int,
    validated: ValidatedRecords | None,
) -> AppendResult:
    """Validate record batches and append them to a leader's log, assigning their offsets.

    This is the general path of `Log.append_as_leader`. Batches from Raft keep their offsets. A duplicate batch is not
    written again, and a rejected append is reported as an error code in the result.
    """
    if log.log_dir.error is not None:
        return storage_error(log)
    try:
        batches = log_validator.split(records)
        results = log_validator.check(
            batches, log.config, origin=origin, leader_epoch=leader_epoch, now_ms=now_ms, validated=validated
        )
        duplicate = _find_duplicate(log, batches) if origin == "client" else None
        if duplicate is not None:
            return duplicate
        if origin == "raft":
            if batches[0].base_offset < log.log_end_offset:
                raise AppendRejected(
                    ErrorCode.OFFSET_OUT_OF_RANGE,
                    f"the batch's base offset {batches[0].base_offset} is below the log end offset "
                    f"{log.log_end_offset}",
                )
            data: Buffer = records
        else:
            data, batches = _prepare(log, batches, results, records, leader_epoch, now_ms)
        bound = log.log_dir.memory
        if bound is not None and origin != "raft" and bound.rejects(len(data), reserve=origin == "coordinator"):
            return memory_limit_error(log, bound)
        if len(data) > log.config.segment_bytes:
            raise AppendRejected(
                ErrorCode.RECORD_LIST_TOO_LARGE,
                f"the append of {len(data)} bytes exceeds segment.bytes={log.config.segment_bytes}",
            )
        staged = _stage(log, batches, origin, verification, transaction_version)
    except AppendRejected as rejection:
        return AppendResult(
            rejection.error,
            log_start_offset=log.log_start_offset,
            message=f"{log.topic_partition}: {rejection.message}",
            record_errors=rejection.record_errors,
        )
    result = _write(log, data, batches, staged, now_ms)
    if result.error is ErrorCode.NONE and log.config.log_append_time and origin != "raft":
        result.log_append_time = now_ms
    return result


def _find_duplicate(log: Log, batches: list[RecordBatch]) -> AppendResult | None:
    """Check whether one of the batches is a retry of a batch that is already in the log (KIP-98).

    If so, return the result of the earlier append. Otherwise return None.
    """
    for batch in batches:
        if batch.producer_id < 0:
            continue
        written = _find_original_batch(log, batch)
        if written is not None:
            return AppendResult(
                ErrorCode.NONE,
                written.first_offset,
                written.last_offset,
                written.timestamp,
                log.log_start_offset,
                duplicate=True,
            )
    return None


def _find_original_batch(log: Log, batch: RecordBatch) -> WrittenBatch | None:
    """Search the producer's last five batches for one that `batch` duplicates. Return that batch, or None.

    After a restart, those batches may first have to be recovered from the log.

    Raises:
        AppendRejected: The earlier batch belongs to a finished transaction. After an abort, librdkafka reuses the
            sequences of unacknowledged records for new records. Without this error, the new records would be
            acknowledged as duplicates but never stored.
    """
    producer = log.producers.by_id.get(batch.producer_id)
    if producer is None or producer.epoch != batch.producer_epoch:
        return None
    if not producer.has_all_batches and batch.base_sequence != (producer.last_sequence + 1) & MAX_SEQUENCE:
        recover_batches(log, producer)
    written = producer.duplicate_of(batch.producer_epoch, batch.base_sequence, batch.last_sequence)
    if written is not None and batch.is_transactional and not 0 <= producer.txn_first_offset <= written.first_offset:
        raise AppendRejected(
            ErrorCode.INVALID_TXN_STATE,
            f"producer {batch.producer_id} resent sequence {batch.base_sequence} of a transaction that has ended",
        )
    return written


def _prepare(
    log: Log,
    batches: list[RecordBatch],
    results: list[ValidatedRecords | None],
    records: Buffer,
    leader_epoch: int,
    now_ms: int,
) -> tuple[bytearray | memoryview, list[RecordBatch]]:
    """Prepare the batches for writing, and return a pair: the buffer to write and the batches in that buffer.

    A batch that validation has rewritten (for example, recompressed) is replaced with the new version. Each batch then
    gets its offsets, leader epoch and timestamp.
    """
    config = log.config
    view = memoryview(records)
    data: bytearray | memoryview
    if any(result is not None and result.rewritten for result in results):
        data = bytearray()
        for batch, result in zip(batches, results, strict=True):
            data += batch.view if result is None or result.rewritten is None else result.rewritten
    else:
        data = bytearray(view) if view.readonly else view
    prepared = []
    position = 0
    offset = log.log_end_offset
    for result in results:
        set_offset_and_epoch(data, offset, leader_epoch, position)
        batch = RecordBatch(data, position)
        if config.log_append_time:
            set_append_time(data, now_ms, position)
            batch = RecordBatch(data, position)
        else:
            max_timestamp = batch.max_timestamp if result is None else result.max_timestamp
            if batch.attributes & APPEND_TIME_FLAG or max_timestamp != batch.max_timestamp:
                set_max_timestamp(data, max_timestamp, position)
                batch = RecordBatch(data, position)
        prepared.append(batch)
        offset = batch.next_offset
        position += batch.length
    return data, prepared


def _stage(
    log: Log,
    batches: list[RecordBatch],
    origin: Origin,
    verification: Verification | None,
    transaction_version: int,
) -> _Staged:
    """Validate batches against their producers' state, and return the state changes to apply.

    The log is not modified. Raise `AppendRejected` if a batch is invalid.
    """
    staged = _Staged()
    states = log.producers
    for batch in batches:
        staged.batch_infos.append((batch.length, batch.last_offset, batch.max_timestamp))
        if batch.producer_id < 0:
            continue
        transactional = batch.attributes & TRANSACTIONAL_FLAG != 0
        if transactional and log.config.verify_transactions and not batch.is_control and origin != "raft":
            _check_verified(log, batch, verification)
        producer = states.stage(batch.producer_id, staged.producers)
        if batch.attributes & CONTROL_FLAG:
            outcome = stage_marker(producer, batch, batch.base_offset, bumped=transaction_version >= 2)
            if isinstance(outcome, CompletedTransaction):
                staged.completed.append(outcome)
                continue
        else:
            outcome = stage_data(
                producer,
                batch,
                batch.base_offset,
                sequences=origin == "client",
                verification=states.verifications.get(batch.producer_id),
            )
        if outcome is not None:
            raise AppendRejected(*outcome)
    return staged


def _check_verified(log: Log, batch: RecordBatch, verification: Verification | None) -> None:
    states, producer_id, epoch = log.producers, batch.producer_id, batch.producer_epoch
    if states.has_ongoing_transaction(producer_id, epoch) or states.is_fenced(producer_id, epoch):
        return  # A fenced epoch is rejected later, with its own error code.
    expected = states.verifications.get(producer_id)
    if verification is None or verification is not expected:
        raise AppendRejected(
            ErrorCode.INVALID_TXN_STATE,
            f"the transaction of producer {producer_id} has not been verified with its coordinator",
        )


def _write(log: Log, data: Buffer, batches: list[RecordBatch], staged: _Staged, now_ms: int) -> AppendResult:
    """Write validated batches with one call and update the log's state. `batches` are views of `data`."""
    first, last = batches[0].base_offset, batches[-1].last_offset
    segment = log.segments[-1]
    before = segment.size
    log.log_dir.appending = True
    try:
        latest = max([batch_info[2] for batch_info in staged.batch_infos])
        if segment.should_roll(len(data), last, latest, now_ms):
            segment = roll(log, first)
            before = 0
        segment.append_batches(data, staged.batch_infos)
    except OSError as error:
        return roll_back(log, segment, before, error)
    finally:
        log.log_dir.appending = False
    for batch in batches:
        if batch.leader_epoch >= 0 and batch.leader_epoch != log.latest_epoch:
            log.assign_epoch(batch.leader_epoch, batch.base_offset)
    log.log_end_offset = log.producers.end_offset = last + 1
    if not log.unflushed:
        log.mark_unflushed(now_ms)
    try:
        if staged.producers:
            _update_producer_state(log, segment, batches, staged)
    except OSError as error:
        # The batches stay, because they may already have been read, but the transaction index lacks an abort. Take the
        # directory offline; recovery rebuilds the index from the markers.
        log.log_dir.fail(error, f"writing the transaction index of {log.topic_partition}")
        return storage_error(log)
    return AppendResult(ErrorCode.NONE, first, last, -1, log.log_start_offset)


def _update_producer_state(log: Log, segment: Segment, batches: list[RecordBatch], staged: _Staged) -> None:
    states = log.producers
    states.adopt(staged.producers, staged.completed)
    for completed in staged.completed:
        stable = states.last_stable_offset_after(completed)
        if completed.aborted:
            is_new = not segment.txn_index.exists
            segment.txn_index.append(
                AbortedTransaction(completed.producer_id, completed.first_offset, completed.last_offset, stable)
            )
            if is_new:
                flush.mark_names_changed(log)
        states.complete(completed)
    if states.verifications:
        for batch in batches:
            if batch.attributes & TRANSACTIONAL_FLAG:
                states.end_verification(batch)


def append_as_follower(log: Log, records: Buffer, leader_epoch: int, now_ms: int) -> AppendResult:
    """Append record batches that were fetched from the leader, keeping their offsets and epochs.

    Only CRCs, offsets and leader epochs are validated, and an incomplete last batch is ignored. Failures are reported
    as an error code in the result.
    """
    if log.log_dir.error is not None:
        return storage_error(log)
    result = _append_plain_fetched(log, memoryview(records), now_ms) if log.latest_epoch <= leader_epoch else None
    if result is not None:
        return result
    try:
        batches, size = _split_fetched(log, records, leader_epoch)
        if not batches:
            return AppendResult(ErrorCode.NONE, log_start_offset=log.log_start_offset)
        staged = _stage_fetched(log, batches)
    except AppendRejected as rejection:
        message = f"{log.topic_partition}: {rejection.message}"
        return AppendResult(rejection.error, log_start_offset=log.log_start_offset, message=message)
    if size <= log.config.segment_bytes or len(batches) == 1:
        return _write(log, memoryview(records)[:size], batches, staged, now_ms)
    result = AppendResult()
    for batch in batches:  # Too large for one segment: write each batch separately to allow rolling.
        result = _write(log, batch.view, [batch], _stage_fetched(log, [batch]), now_ms)
        if result.error is not ErrorCode.NONE:
            return result
    result.base_offset = batches[0].base_offset
    return result


def _append_plain_fetched(log: Log, records: memoryview, now_ms: int) -> AppendResult | None:
    """Append batches fetched from the leader, using the follower's fast path.

    The batches must be non-transactional, start at the log end offset and have the log's latest leader epoch. Return
    None, without changing the log, if any batch needs the general path.

    The general path first applies the batches to a copy of the producer state. The fast path instead updates the state
    directly after the write, because the update cannot fail for such batches.
    """
    batch_infos: list[tuple[int, int, int]] = []
    by_producer: dict[int, list[HeaderFields]] = {}
    first = expected = log.log_end_offset
    latest_epoch, latest_time, position, size = log.latest_epoch, -1, 0, len(records)
    while size - position >= HEADER_SIZE:
        header: HeaderFields = _unpack_header(records, position)
        base, length, epoch, magic, crc, attributes, delta, base_time, max_time, producer_id, _, _, _ = header
        end = position + PREFIX_SIZE + length
        if (
            base != expected
            or epoch != latest_epoch
            or magic != MAGIC
            or attributes & (TRANSACTIONAL_FLAG | CONTROL_FLAG)
            or delta < 0
            or max_time < 0
            or max_time < base_time
            or not position + HEADER_SIZE <= end <= size
            or crc32c(records[position + ATTRIBUTES_AT : end]) != crc
        ):
            return None
        batch_infos.append((end - position, base + delta, max_time))
        if producer_id >= 0:
            by_producer.setdefault(producer_id, []).append(header)
        if max_time > latest_time:
            latest_time = max_time
        position, expected = end, base + delta + 1
    segment = log.segments[-1]
    before = segment.size
    if position != size or not size or not before:
        return None
    log.log_dir.appending = True
    try:
        if segment.should_roll(size, expected - 1, latest_time, now_ms):
            return None
        segment.append_batches(records, batch_infos)
    except OSError as error:
        return roll_back(log, segment, before, error)
    finally:
        log.log_dir.appending = False
    log.log_end_offset = log.producers.end_offset = expected
    if not log.unflushed:
        log.mark_unflushed(now_ms)
    replay_plain(log.producers, by_producer)
    return AppendResult(ErrorCode.NONE, first, expected - 1, -1, log.log_start_offset)


def _split_fetched(log: Log, records: Buffer, leader_epoch: int) -> tuple[list[RecordBatch], int]:
    """Return the complete fetched batches and their total size, after checking their CRCs and offsets.

    The result ends before a batch whose epoch is above `leader_epoch`. An Apache Kafka leader that is replaced while it
    sends a response can send its successor's batches, which need not continue this log (KAFKA-18723).
    """
    batches: list[RecordBatch] = []
    position, expected = 0, log.log_end_offset
    while position < len(records):
        try:
            batch = RecordBatch(records, position)
        except CorruptBatch as error:
            if is_torn(records, position):
                break
            raise AppendRejected(
                ErrorCode.CORRUPT_MESSAGE, f"invalid batch at byte {position} of the fetched records: {error}"
            ) from None
        if not batch.is_valid_crc():
            raise AppendRejected(
                ErrorCode.CORRUPT_MESSAGE, f"the CRC of the fetched {batch} does not match its contents"
            )
        if batch.base_offset < expected or batch.last_offset_delta < 0:
            raise AppendRejected(
                ErrorCode.OFFSET_OUT_OF_RANGE, f"fetched {batch}, but expected an offset of at least {expected}"
            )
        if batch.leader_epoch > leader_epoch:
            if batches:
                break
            raise AppendRejected(
                ErrorCode.UNKNOWN_LEADER_EPOCH,
                f"the fetched batch at offset {batch.base_offset} has leader epoch {batch.leader_epoch}, but the "
                f"partition's leader epoch is {leader_epoch}",
            )
        batches.append(batch)
        expected = batch.next_offset
        position += batch.length
    return batches, position


def _stage_fetched(log: Log, batches: list[RecordBatch]) -> _Staged:
    """Return the index entries and producer state changes that appending the fetched batches will cause.

    The batches are not validated again, because the leader has already accepted them.
    """
    staged = _Staged()
    for batch in batches:
        staged.batch_infos.append((batch.length, batch.last_offset, max_timestamps.of_batch(batch, log.config)))
        if batch.producer_id < 0:
            continue
        producer = log.producers.stage(batch.producer_id, staged.producers)
        if batch.attributes & CONTROL_FLAG:
            completed = stage_marker(producer, batch, batch.base_offset, fenced=False)
            if isinstance(completed, CompletedTransaction):
                staged.completed.append(completed)
        else:
            stage_data(producer, batch, batch.base_offset, sequences=False, fenced=False)
    return staged


def roll(log: Log, base_offset: int) -> Segment:
    """Roll the log to a new active segment, write a producer snapshot, and return the segment.

    `base_offset` is the offset of the next batch. It is above the log end offset if compaction on the leader left a
    gap. In that case, Apache Kafka would begin the new segment at `base_offset`. This function instead begins it at the
    log end offset, unless the gap is too large for a 32-bit relative offset. Segments thus have no gaps between them,
    so recovery can detect a segment that has lost its tail.

    If the active segment is empty and already has the new base offset, it is reused.
    """
    invariants.check_offsets(log)
    assert base_offset >= log.log_end_offset, f"cannot roll {log} at the earlier offset {base_offset}"
    previous = log.segments[-1]
    if base_offset - log.log_end_offset <= MAX_RELATIVE_OFFSET:
        base_offset = log.log_end_offset
    if previous.base_offset == base_offset:
        assert previous.size == 0, f"cannot roll at offset {base_offset}: the non-empty {previous} starts there"
        return previous
    new_logs.create_on_disk(log)
    previous.seal()
    flush.sync_before_roll(log)
    segment = Segment(log.log_dir, log.directory, base_offset, log.config)
    segment.create()
    flush.mark_names_changed(log)
    log.segments.append(segment)
    log.producers.end_offset = base_offset
    log.snapshots.write(log.producers)
    if log.log_dir.on_roll is not None:
        log.log_dir.on_roll(log, base_offset)
    return segment


def roll_back(log: Log, segment: Segment, size: int, error: OSError) -> AppendResult:
    """Report a failed write to the log directory, remove it from the segment, and return KAFKA_STORAGE_ERROR."""
    log.log_dir.fail(error, f"appending to {log.topic_partition}")
    segment.size = min(segment.size, size)
    try:
        if segment.data.file is not None:
            segment.data.file.truncate(size)
    except OSError as truncate_error:
        _logger.error("Failed to roll back an incomplete write to %s: %s", log.topic_partition, truncate_error)
    return storage_error(log)


def memory_limit_error(log: Log, bound: MemoryBound) -> AppendResult:
    """Return the error result for an append that exceeds the memory limit of an in-memory broker.

    The error code is KAFKA_STORAGE_ERROR, as for a full disk.
    """
    return AppendResult(
        ErrorCode.KAFKA_STORAGE_ERROR,
        log_start_offset=log.log_start_offset,
        message=f"{log.topic_partition}: {bound.error_message}",
    )


def storage_error(log: Log) -> AppendResult:
    """Return the result of an append to an offline log."""
    error = log.log_dir.error or OSError(errno.EIO, "the log is offline")
    return AppendResult(
        ErrorCode.KAFKA_STORAGE_ERROR,
        log_start_offset=log.log_start_offset,
        message=f"{log.topic_partition}: log directory {log.log_dir.path} is offline ({error})",
    )
