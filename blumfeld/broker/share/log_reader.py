"""Find the offset ranges and aborted batches in log data that was read for a share group.

Only batch headers are parsed.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from blumfeld.broker.share.acquisition import LogBatches
from blumfeld.protocol.batch import CONTROL_FLAG, HEADER, PREFIX_SIZE, TRANSACTIONAL_FLAG

if TYPE_CHECKING:
    from collections.abc import Sequence

    from blumfeld.protocol.primitives import Buffer
    from blumfeld.storage.log.results import AbortedTransaction

_header_at: Final = HEADER.unpack_from


class Batches:
    """The record batches from one log read, with the offset range and byte position of each batch."""

    __slots__ = ("found", "positions", "records")

    def __init__(self, records: Buffer, found: LogBatches, positions: list[int]) -> None:
        self.records = records
        self.found = found
        self.positions = positions

    def with_records(self, first: int, last: int) -> Buffer:
        """Return the bytes of the batches that overlap an offset range."""
        begin, end = 0, len(self.positions)
        while self.found.batches[begin][1] < first:
            begin += 1
        while self.found.batches[end - 1][0] > last:
            end -= 1
        return memoryview(self.records)[self.positions[begin] : self._end_of(end - 1)]

    def _end_of(self, index: int) -> int:
        position = self.positions[index]
        length: int = _header_at(self.records, position)[1]
        return position + PREFIX_SIZE + length


def batches_in(records: Buffer, offset: int, last_wanted: int, aborted: Sequence[AbortedTransaction]) -> Batches | None:
    """Parse the batch headers in `records`, and return each batch's offset range and byte position.

    Parsing stops after the batch that contains `last_wanted`. Return None if there are no batches.

    Args:
        aborted: The aborted transactions in the range, whose batches must not be delivered.
    """
    batches: list[tuple[int, int]] = []
    hidden: list[tuple[int, int]] = []
    positions: list[int] = []
    position = 0
    while position < len(records):
        base, length, _, _, _, attributes, delta, _, _, producer_id, _, _, _ = _header_at(records, position)
        if base > last_wanted and batches:
            break
        batches.append((base, base + delta))
        positions.append(position)
        is_data = attributes & (TRANSACTIONAL_FLAG | CONTROL_FLAG) == TRANSACTIONAL_FLAG
        if is_data and any(a.producer_id == producer_id and a.first_offset <= base <= a.last_offset for a in aborted):
            hidden.append((base, base + delta))
        position += PREFIX_SIZE + length
    return Batches(records, LogBatches(offset, batches, hidden), positions) if batches else None
