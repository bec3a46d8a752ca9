"""Read numbers from binary data that has no schema.

A *slot* is a word or a byte, counted from the start or from the end of the data. A field keeps one of these positions
if the fields on one side of it keep their length. Nothing shows how a slot is encoded, so each has several readers.

Invariant: a reading is only a guess. The caller must confirm it.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Callable, Iterator
from decimal import Decimal
from functools import lru_cache, partial
from typing import Final, NamedTuple

MAX_DEPTH: Final = 512
"""The number of words and of bytes that are read from each end."""
_WORD: Final = re.compile(rb"[\w.+/-]+")
_DECIMAL: Final = re.compile(rb"-?[0-9]{1,40}(\.[0-9]{1,40})?")
_MAX_VARINT_BYTES: Final = 10
_VARINT: Final = re.compile(rb"[\x80-\xff]{0,9}[\x00-\x7f]")
_FIXED_FORMATS: Final = ">d", "<d", ">i", "<i", ">H", "<H", "B"
"""The formats for `struct`. An integer of 64 bits is read by its lower half."""
_MIN_AMOUNT: Final = 1e-4
_MAX_AMOUNT: Final = 1e12
"""Other data mostly reads as a tiny or a huge double, with which any sum would fit after rounding."""


class Reading(NamedTuple):
    """A number, and how a report shows it. Raw bytes are shown as they are, because their scale is unknown."""

    number: Decimal
    shown: str


Reader = Callable[[bytes], Reading | None]


class Slot(NamedTuple):
    """The position of a word or a byte. A negative one counts from the end."""

    position: int
    is_word: bool

    def content(self, data: bytes) -> bytes:
        """Return the word or the byte, which is empty if the data is too short."""
        span = slice(self.position, self.position + 1 or None)
        return b"".join(_words(data)[span]) if self.is_word else data[span]

    def readers(self) -> Iterator[Reader]:
        """Yield a reader for each way in which this slot can be part of a number."""
        if self.is_word:
            yield self._decimal
            return
        yield partial(self._varint, is_zigzag=False)
        yield partial(self._varint, is_zigzag=True)
        for layout in map(struct.Struct, _FIXED_FORMATS):
            yield from (partial(self._fixed, layout, lead) for lead in range(layout.size))

    def _offset(self, data: bytes) -> int:
        return self.position if self.position >= 0 else len(data) + self.position

    def _decimal(self, data: bytes) -> Reading | None:
        found = _DECIMAL.search(self.content(data))
        return Reading(Decimal(text := found[0].decode()), text) if found else None

    def _varint(self, data: bytes, *, is_zigzag: bool) -> Reading | None:
        at = self._offset(data)
        nearby = _VARINT.finditer(data, at - _MAX_VARINT_BYTES, at + _MAX_VARINT_BYTES)
        found = next((match[0] for match in nearby if match.start() <= at < match.end()), None)
        if found is None:
            return None
        number = sum((byte & 0x7F) << 7 * place for place, byte in enumerate(found))
        return Reading(Decimal((number >> 1) ^ -(number & 1) if is_zigzag else number), f"0x{found.hex()}")

    def _fixed(self, layout: struct.Struct, lead: int, data: bytes) -> Reading | None:
        start = self._offset(data) - lead
        if not 0 <= start <= len(data) - layout.size:
            return None
        (number,) = layout.unpack(found := data[start : start + layout.size])
        is_amount = number == 0 or _MIN_AMOUNT <= abs(number) < _MAX_AMOUNT
        return Reading(Decimal(number), f"0x{found.hex()}") if is_amount else None


def slots(data: bytes) -> Iterator[Slot]:
    """Yield the slots of some data, starting with its words."""
    for is_word, count in (True, len(_words(data))), (False, len(data)):
        depth = min(count, MAX_DEPTH)
        yield from (Slot(position, is_word) for position in range(-depth, depth))


@lru_cache(maxsize=4096)
def _words(data: bytes) -> tuple[bytes, ...]:
    return tuple(_WORD.findall(data))
