"""Rebuilds the deleted indexes of flushed segments while a log is opened.

A segment without aborted transactions has no `.txnindex` file, so the absence of that file proves nothing. As in Apache
Kafka, it is rebuilt whenever the offset index is missing. It is also rebuilt if an abort marker is among the segment's
last batches, which every startup reads anyway.

Invariant: the transaction index is written before the offset index, so the next startup repeats an interrupted rebuild.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from blumfeld.protocol.batch import ATTRIBUTES, BASE_OFFSET, TRANSACTIONAL_FLAG, RecordBatch
from blumfeld.storage.errors import CorruptLog
from blumfeld.storage.log.results import AbortedTransaction
from blumfeld.storage.producer_state.state_manager import ProducerStates, replay
from blumfeld.storage.segment.log_segment import INDEX_SUFFIX
from blumfeld.storage.segment.scan import BadBatch

if TYPE_CHECKING:
    from collections.abc import Iterator

    from blumfeld.storage.log.unified_log import Log
    from blumfeld.storage.segment.log_segment import Segment

_logger = logging.getLogger("blumfeld.storage.recovery")


def rebuild_all_indexes(log: Log, segments: list[Segment]) -> None:
    """Rebuild the three indexes of `segments`, which have no offset index. Raises `CorruptLog` and OSError."""
    for segment, aborted in _find_aborted(log, segments):
        if aborted or segment.txn_index.exists:
            segment.txn_index.replace(aborted)
        segment.rebuild_indexes(f"the {INDEX_SUFFIX} file is missing")
        segment.data.close()


def rebuild_missing_transaction_indexes(log: Log, segments: list[Segment]) -> None:
    """Rebuild the transaction indexes of `segments` if an abort marker has shown that one was deleted."""
    if not any(segment.txn_index.has_seen_abort for segment in segments):
        return
    absent = [segment for segment in segments if not segment.txn_index.exists]
    suspects = dict(_find_aborted(log, [segment for segment in absent if segment.txn_index.has_seen_abort]))
    if any(suspects.values()):
        _logger.warning("Rebuilding the transaction indexes of %s: a .txnindex file is missing", log.directory)
        for segment, aborted in _find_aborted(log, [segment for segment in absent if segment not in suspects]):
            if aborted:
                segment.txn_index.replace(aborted)
    # A marker of a transaction without records has no entry. An empty file then saves the next startup the scan.
    for segment, aborted in suspects.items():
        segment.txn_index.replace(aborted)


def aborted_by(states: ProducerStates, batch: RecordBatch) -> AbortedTransaction | None:
    """Apply a batch to the producer state, and return the index entry of the transaction that it aborts, if any."""
    completed = replay(states, batch)
    if completed is None or not completed[0].aborted:
        return None
    transaction, stable = completed
    return AbortedTransaction(transaction.producer_id, transaction.first_offset, transaction.last_offset, stable)


def _find_aborted(log: Log, segments: list[Segment]) -> Iterator[tuple[Segment, list[AbortedTransaction]]]:
    """Yield each of `segments` with the transactions that its markers abort.

    A transaction can begin in an earlier segment, so the replay starts at the nearest producer snapshot.
    """
    states = ProducerStates()
    for segment in segments:
        snapshot = ProducerStates()
        log.snapshots.load(snapshot, segment.base_offset, 0)
        if snapshot.end_offset >= states.end_offset:
            states = snapshot
        first = index = log.segments.index(segment)
        while first and log.segments[first].base_offset > states.end_offset:
            first -= 1
        for earlier in log.segments[first:index]:
            _replay_transactions(states, earlier)
        yield segment, _replay_transactions(states, segment)
        if segment is not log.active:
            states.end_offset = log.segments[index + 1].base_offset


def _replay_transactions(states: ProducerStates, segment: Segment) -> list[AbortedTransaction]:
    """Return the transactions that a segment aborts. Raise `CorruptLog` if damage hides the outcome of one."""
    found, start = [], states.end_offset
    try:
        for position, header, data in segment.batches():
            if header[ATTRIBUTES] & TRANSACTIONAL_FLAG and header[BASE_OFFSET] >= start:
                batch = RecordBatch(data)
                if not batch.is_valid_crc():
                    raise _damaged(segment, BadBatch(position, "the CRC does not match"))
                if (aborted := aborted_by(states, batch)) is not None:
                    found.append(aborted)
    except BadBatch as error:
        if states.ongoing:  # Otherwise the records before the damage can be served, and a read reports the damage.
            raise _damaged(segment, error) from error
    finally:
        segment.data.close()
    return found


def _damaged(segment: Segment, error: BadBatch) -> CorruptLog:
    message = f"{segment.data.path} is damaged {error}, so its aborted transactions cannot be indexed"
    return CorruptLog(message, intact_offset=segment.base_offset)
