"""Validates the records inside one batch, and rewrites the batch if it cannot be stored as it is.

This is the part of Kafka's `LogValidator` whose cost depends on the records. The Produce handler runs it before the
append and passes the result to the log. The validation moves to a thread if it is too much work for the event loop;
`Budget` sets that limit.

Invariants:
- `validate_records` reads only its arguments and modifies only the budget, so it can run in any thread.
- An accepted client batch has exactly the declared number of well-formed records, with consecutive offsets.
- A validated batch is stored in a framing that Kafka's Java clients and the compression libraries read alike.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from blumfeld.kernel import IS_COMPILED, kernel, let_threads_run
from blumfeld.protocol.batch import APPEND_TIME_FLAG, CONTROL_FLAG, HEADER_SIZE, RecordBatch
from blumfeld.protocol.compression import (
    MAX_DECOMPRESSED_BYTES,
    Codec,
    compress,
    decompress_if_standard,
    decompress_produced,
)
from blumfeld.protocol.compression_framing import CorruptCompression, UnsupportedFraming
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.primitives import decode_varint
from blumfeld.storage.errors import WouldBlock
from blumfeld.storage.log.log_config import FOREVER
from blumfeld.storage.log.max_timestamps import MAX_DECODED_RECORDS, NO_TIMESTAMP, is_unset

if TYPE_CHECKING:
    from collections.abc import Callable

    from blumfeld.storage.log.log_config import LogConfig

_MAX_RECORD_ERRORS: Final = 1000
"""The maximum number of invalid records that a response lists for one batch."""
_BUDGET_STEPS: Final = 16_384 if IS_COMPILED else 2_048
_BUDGET_BYTES: Final = 1 << 20
_STEPS_PER_BATCH: Final = _BUDGET_STEPS // 128
_STEPS_PER_LZ4_BLOCK: Final = _BUDGET_STEPS // 2_048
_STEPS_PER_SIZE_CHECK: Final = _BUDGET_STEPS // 2_048
_GZIP_COST: Final = 4
"""The relative cost of decompressing one byte with gzip, where the cost with any other codec is 1."""
_COMPRESSION_COST: Final = 32
"""The cost of compressing one byte, as a multiple of the cost of decompressing it."""
_MAX_BUDGET_SNAPPY_BYTES: Final = 64 << 10
"""The size of the largest snappy batch that is validated on the event loop instead of in a thread.

Snappy blocks are decompressed one by one in a Python loop, and a block can be as small as five bytes.
"""

# Globals are several times faster to read than enum members.
_NONE: Final = ErrorCode.NONE
_GZIP: Final = Codec.GZIP
_SNAPPY: Final = Codec.SNAPPY


class Budget:
    """A limit on the record validation that may run on the event loop. It allows about 1 to 2 ms of work.

    The work is counted in bytes and in steps, where a step is one record or one record header.
    """

    __slots__ = ("bytes_left", "steps_left")

    def __init__(self) -> None:
        self.bytes_left = _BUDGET_BYTES
        self.steps_left = _BUDGET_STEPS

    def spend(self, steps: int, size: int) -> None:
        """Subtract validation work from the budget, and raise WouldBlock if the budget is exhausted.

        `steps` is a number of records or record headers, and `size` is a number of bytes.
        """
        self.steps_left -= steps
        self.bytes_left -= size
        if self.steps_left < 0 or self.bytes_left < 0:
            raise WouldBlock

    def pause(self) -> None:
        """Charge the validation budget for `kernel.STEPS_PER_PAUSE` records or record headers.

        The validation loop calls this method each time it has processed that many. Raise WouldBlock if the budget is
        exhausted.
        """
        self.spend(kernel.STEPS_PER_PAUSE, 0)

    def spend_lz4_block(self) -> None:
        self.spend(_STEPS_PER_LZ4_BLOCK, 0)


class ValidatedRecords:
    """The result of validating the records of one batch."""

    __slots__ = ("error", "max_timestamp", "message", "record_errors", "rewritten")

    def __init__(
        self,
        error: ErrorCode = _NONE,
        max_timestamp: int = NO_TIMESTAMP,
        rewritten: bytes | None = None,
        message: str = "",
        record_errors: tuple[tuple[int, str], ...] = (),
    ) -> None:
        self.error = error
        self.max_timestamp = max_timestamp
        self.rewritten = rewritten
        """The batch to store instead, if it had to be recompressed, reframed or renumbered."""
        self.message = message
        self.record_errors = record_errors


def target_codec(config: LogConfig, batch: RecordBatch) -> int:
    """Return the compression codec with which a batch must be stored."""
    if config.compression_type == "producer" or batch.attributes & CONTROL_FLAG:
        return batch.codec
    return Codec.NONE if config.compression_type == "uncompressed" else Codec[config.compression_type.upper()]


def must_validate(batch: RecordBatch, config: LogConfig, now_ms: int, *, from_client: bool) -> bool:
    """Return whether the records of a batch must be read before it is appended."""
    if (from_client and (config.validate_records or config.compact)) or target_codec(config, batch) != batch.codec:
        return True
    if from_client and batch.codec and config.limits_record_size:
        return True
    if config.log_append_time:
        return False
    earliest, latest = _allowed_timestamps(config, now_ms)
    return (
        not earliest <= batch.base_timestamp <= latest
        or not earliest <= batch.max_timestamp <= latest
        or is_unset(batch.attributes & ~APPEND_TIME_FLAG, batch.base_timestamp, batch.max_timestamp)
    )


def validate_records(
    batch: RecordBatch, config: LogConfig, now_ms: int, *, from_client: bool, budget: Budget | None = None
) -> ValidatedRecords:
    """Validate the structure, keys and timestamps of a batch's records, and return the result.

    The result holds the error for an invalid batch, or a rewritten batch if recompression or renumbering was needed.
    Raises WouldBlock if the work would exceed `budget`; the caller must then validate the batch in a thread.
    """
    count, produced_codec = batch.record_count, batch.codec
    if count > MAX_DECODED_RECORDS:
        message = f"the batch has {count} records, but at most {MAX_DECODED_RECORDS} are allowed"
        return ValidatedRecords(ErrorCode.CORRUPT_MESSAGE, message=message)
    pause = let_threads_run if budget is None else budget.pause
    reframed = None
    try:
        if budget is None:
            data, reframed = _payload(batch, config)
        else:
            data = _payload_within(batch, config, budget)
        lowest, highest, has_keys, is_sequential = kernel.check_records(data, 0, count, pause)
    except UnsupportedFraming as unsupported:
        return ValidatedRecords(ErrorCode.INVALID_RECORD, message=str(unsupported))
    except CorruptCompression as corrupt:
        return ValidatedRecords(ErrorCode.CORRUPT_MESSAGE, message=f"the records cannot be decompressed: {corrupt}")
    except ValueError as error:
        message = f"the records do not match the batch header: {error}"
        if reframed is not None and produced_codec == Codec.LZ4:
            message += ". Kafka's clients read only the first lz4 frame, up to its first empty block"
        return ValidatedRecords(ErrorCode.INVALID_RECORD, message=message)
    if from_client and produced_codec and len(data) > config.max_decompressed_message_bytes:
        if budget is not None:
            budget.spend(count * _STEPS_PER_SIZE_CHECK, 0)
        rejection = _reject_large_record(data, count, config.max_decompressed_message_bytes)
        if rejection is not None:
            return rejection
    base = batch.base_timestamp
    needs_key = from_client and config.compact
    earliest, latest = _allowed_timestamps(config, now_ms)
    if (needs_key and not has_keys) or base + lowest < earliest or base + highest > latest:
        rejection = _reject_records(batch, data, earliest, latest, pause, needs_key=needs_key)
        if rejection is not None:
            return rejection
    max_timestamp = max(base + highest, NO_TIMESTAMP) if base + highest <= FOREVER else NO_TIMESTAMP
    codec = target_codec(config, batch)
    if not produced_codec and len(data) > MAX_DECOMPRESSED_BYTES:
        codec = Codec.NONE  # Compaction and the built-in client could not decompress it again.
    must_renumber = from_client and not is_sequential
    if codec == produced_codec and not must_renumber:
        if reframed is not None:
            return _with_payload(batch, reframed, codec, config, max_timestamp)
        return ValidatedRecords(_NONE, max_timestamp)
    if codec == produced_codec != Codec.NONE:  # Kafka accepts wrong offset deltas in all other cases.
        return ValidatedRecords(ErrorCode.INVALID_RECORD, message="the records' offset deltas do not count up from 0")
    if budget is not None:
        budget.spend(0, len(data) * _COMPRESSION_COST)
    if must_renumber:
        data = kernel.renumber_records(data, count, pause)
    return _with_payload(batch, compress(codec, data, config.compression_level(codec)), codec, config, max_timestamp)


def _allowed_timestamps(config: LogConfig, now_ms: int) -> tuple[int, int]:
    if config.log_append_time:  # Consumers never see the records' own timestamps.
        return -4 * FOREVER, 4 * FOREVER
    return now_ms - config.message_timestamp_before_max_ms, min(now_ms + config.message_timestamp_after_max_ms, FOREVER)


def _payload(batch: RecordBatch, config: LogConfig) -> tuple[bytes, bytes | None]:
    if not batch.codec:
        return bytes(batch.payload), None
    return decompress_produced(batch.codec, batch.payload, config.produce_decompression_limit)


def _payload_within(batch: RecordBatch, config: LogConfig, budget: Budget) -> bytes:
    codec, size = batch.codec, batch.length - HEADER_SIZE
    if batch.record_count > budget.steps_left or (codec == _SNAPPY and size > _MAX_BUDGET_SNAPPY_BYTES):
        raise WouldBlock
    cost = _GZIP_COST if codec == _GZIP else 1
    budget.spend(_STEPS_PER_BATCH + batch.record_count % kernel.STEPS_PER_PAUSE, size * cost)
    if not codec:
        return bytes(batch.payload)
    max_bytes = min(budget.bytes_left // cost, config.produce_decompression_limit)
    try:
        data = decompress_if_standard(codec, batch.payload, max_bytes, budget.spend_lz4_block)
    except CorruptCompression:
        raise WouldBlock from None  # The data may only be too large for the budget, or need reframing.
    budget.spend(0, len(data) * cost)
    return data


def _reject_large_record(data: bytes, count: int, limit: int) -> ValidatedRecords | None:
    """Return an error result for the first record that exceeds `limit`, or None. The records must be well-formed."""
    position = 0
    for index in range(count):
        size, position = decode_varint(data, position)
        if size > limit:
            message = f"record {index} has {size} bytes, which exceeds max.decompressed.message.bytes={limit}"
            return ValidatedRecords(ErrorCode.INVALID_RECORD, message=message)
        position += size
    return None


def _reject_records(
    batch: RecordBatch, data: bytes, earliest: int, latest: int, pause: Callable[[], None], *, needs_key: bool
) -> ValidatedRecords | None:
    """Find the records of a batch that lack a required key or have an invalid timestamp.

    Return an error result that lists those records, or None if there are none. A timestamp of -1 (no timestamp) is
    allowed.
    """
    found, has_invalid_timestamp = kernel.find_invalid_records(
        data, batch.record_count, batch.base_timestamp, earliest, latest, needs_key, _MAX_RECORD_ERRORS, pause
    )
    if not found:
        return None
    errors = tuple(
        (index, "a compacted topic cannot accept a record without a key")
        if timestamp is None
        else (index, f"timestamp {timestamp} is outside the allowed range [{earliest}, {latest}]")
        for index, timestamp in found
    )
    if has_invalid_timestamp:
        error, message = (
            ErrorCode.INVALID_TIMESTAMP,
            "one or more records have a timestamp that the topic does not allow",
        )
    else:
        error, message = ErrorCode.INVALID_RECORD, "one or more records were rejected: " + errors[0][1]
    return ValidatedRecords(error, message=message, record_errors=errors)


def _with_payload(
    batch: RecordBatch, payload: bytes, codec: int, config: LogConfig, max_timestamp: int
) -> ValidatedRecords:
    from blumfeld.protocol.records import replace_payload

    if HEADER_SIZE + len(payload) > config.max_message_bytes:
        message = (
            f"after recompression the batch has {HEADER_SIZE + len(payload)} bytes, which exceeds "
            f"max.message.bytes={config.max_message_bytes}"
        )
        return ValidatedRecords(ErrorCode.MESSAGE_TOO_LARGE, message=message)
    return ValidatedRecords(_NONE, max_timestamp, replace_payload(batch, codec, payload))
