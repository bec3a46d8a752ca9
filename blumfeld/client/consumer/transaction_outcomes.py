"""Determine whether the batches of a fetch response are committed, aborted or still pending.

Below the last stable offset, a `read_committed` fetch lists the aborted transactions. At or above the last stable
offset, the outcome of a batch is known only if its transaction marker follows in the same response. This module does no
I/O.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from contextlib import suppress
from enum import StrEnum
from typing import TYPE_CHECKING, Final

from blumfeld.protocol.errors import ProtocolError
from blumfeld.protocol.records import read_records

if TYPE_CHECKING:
    from blumfeld.protocol.batch import RecordBatch

_MAX_MARKER_BYTES: Final = 1024


class Outcome(StrEnum):
    """The outcome of a record's transaction. A record outside a transaction counts as committed."""

    COMMITTED = "committed"
    ABORTED = "aborted"
    PENDING = "pending"


_MARKER_TYPES: Final = {b"\0\0": Outcome.ABORTED, b"\0\1": Outcome.COMMITTED}


def stable_outcomes(batches: Sequence[RecordBatch], aborted: Collection[tuple[int, int]]) -> list[Outcome]:
    """Return the transaction outcome of each record batch below the last stable offset.

    A batch is aborted if it belongs to a transaction in `aborted`, and committed otherwise. `aborted` holds (producer
    ID, first offset) pairs from the fetch response.
    """
    upcoming = sorted(aborted, key=lambda transaction: -transaction[1])
    aborting: set[int] = set()
    outcomes = []
    for batch in batches:
        while upcoming and upcoming[-1][1] < batch.next_offset:
            aborting.add(upcoming.pop()[0])
        if aborting and batch.is_control:
            aborting.discard(batch.producer_id)
        is_aborted = aborting and batch.is_transactional and batch.producer_id in aborting
        outcomes.append(Outcome.ABORTED if is_aborted else Outcome.COMMITTED)
    return outcomes


def unstable_outcomes(batches: Sequence[RecordBatch]) -> list[Outcome]:
    """Return the transaction outcome of each record batch at or above the last stable offset.

    The next commit or abort marker of the same producer in `batches` determines the outcome of a transactional batch.
    If there is no such marker, the batch is pending. A non-transactional batch always counts as committed.
    """
    markers: dict[int, Outcome] = {}
    outcomes = []
    for batch in reversed(batches):
        if batch.is_control:
            markers[batch.producer_id] = marker_outcome(batch)
        outcomes.append(
            markers.get(batch.producer_id, Outcome.PENDING) if batch.is_transactional else Outcome.COMMITTED
        )
    return outcomes[::-1]


def marker_outcome(batch: RecordBatch) -> Outcome:
    """Return the outcome that a control batch records, or PENDING if it is no transaction marker."""
    with suppress(ProtocolError):
        for record in read_records(batch, _MAX_MARKER_BYTES):
            return _MARKER_TYPES.get((record.key or b"")[2:4], Outcome.PENDING)  # the key is a version and a type
    return Outcome.PENDING
