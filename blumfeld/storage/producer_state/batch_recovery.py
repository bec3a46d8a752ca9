"""Recovers a producer's recent batches from the log after a restart, so that retries are recognized as duplicates.

A producer snapshot stores only each producer's last batch. Without this module, a retry of one of the four earlier
batches would get OUT_OF_ORDER_SEQUENCE_NUMBER. That error is fatal for an idempotent producer, although its records
were written. Apache Kafka does return the error for such a retry. That rarely happens there, because another replica
usually becomes the leader while a broker restarts.

The log is searched at most once per producer, and only when that producer sends an unexpected sequence. The search
covers only about `MAX_SEARCH_BYTES` of the log before the producer's oldest known batch.

Invariant: recovered batches precede the batches already in the producer's state, and have the same producer epoch. The
state holds at most `BATCHES_KEPT` batches.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from blumfeld.protocol.batch import (
    ATTRIBUTES,
    BASE_OFFSET,
    BASE_SEQUENCE,
    CONTROL_FLAG,
    LAST_OFFSET_DELTA,
    MAX_TIMESTAMP,
    PRODUCER_EPOCH,
    PRODUCER_ID,
)
from blumfeld.protocol.errors import ErrorCode
from blumfeld.storage.log.log_validator import AppendRejected
from blumfeld.storage.producer_state.state_manager import BATCHES_KEPT, MAX_SEQUENCE, Producer, WrittenBatch
from blumfeld.storage.segment.index import CorruptIndex
from blumfeld.storage.segment.scan import BadBatch

if TYPE_CHECKING:
    from blumfeld.storage.log.unified_log import Log
    from blumfeld.storage.segment.log_segment import Segment
    from blumfeld.storage.segment.scan import HeaderFields

_log = logging.getLogger("blumfeld.storage.recalling")

MAX_SEARCH_BYTES = 4 << 20
"""The number of log bytes that are searched backwards for a producer's earlier batches.

The batches that were in flight at shutdown are near the end of the log.
"""


def recover_batches(log: Log, producer: Producer) -> None:
    """Read a producer's earlier batches from the log and add them to the producer's state.

    Duplicate detection needs the last five batches, but a snapshot stores only one. Raise `AppendRejected` on a disk
    error.
    """
    producer.has_all_batches = True
    known = producer.batches
    if not known or known[0].last_sequence < 0:
        return
    found: list[WrittenBatch] = []
    try:
        remaining_bytes, offset = MAX_SEARCH_BYTES, known[0].first_offset
        for segment in reversed(log.segments):
            if segment.base_offset >= offset or not segment.size:
                continue
            end = _position_of(segment, offset)
            start = segment.offset_index.boundary_before(max(end - remaining_bytes, 0))
            in_segment = [
                _to_written_batch(header)
                for _, header, _ in segment.batches(start, end)
                if _belongs_to(header, producer)
            ]
            found = [*in_segment, *found]
            remaining_bytes -= end - start
            if remaining_bytes <= 0 or len(known) + len(found) >= BATCHES_KEPT:
                break
    except OSError as error:
        log.log_dir.fail(error, f"reading {log.topic_partition}")
        raise AppendRejected(
            ErrorCode.KAFKA_STORAGE_ERROR, f"log directory {log.log_dir.path} is offline ({error})"
        ) from error
    except (BadBatch, CorruptIndex) as error:
        _log.warning(
            "%s: failed to recover the recent batches of producer %d: %s",
            log.topic_partition,
            producer.producer_id,
            error,
        )
    missing = BATCHES_KEPT - len(known)
    known.extendleft(reversed(found[-missing:] if missing > 0 else []))


def _position_of(segment: Segment, offset: int) -> int:
    found = segment.find(offset)
    return segment.size if found is None else found[0]


def _belongs_to(header: HeaderFields, producer: Producer) -> bool:
    return (
        header[PRODUCER_ID] == producer.producer_id
        and header[PRODUCER_EPOCH] == producer.epoch
        and not header[ATTRIBUTES] & CONTROL_FLAG
    )


def _to_written_batch(header: HeaderFields) -> WrittenBatch:
    delta, sequence = header[LAST_OFFSET_DELTA], header[BASE_SEQUENCE]
    return WrittenBatch(
        sequence, (sequence + delta) & MAX_SEQUENCE, header[BASE_OFFSET] + delta, delta, header[MAX_TIMESTAMP]
    )
