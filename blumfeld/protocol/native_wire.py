"""The reader and the writer of the codecs that `native_source.py` generates. Only a compiled wheel uses them.

Invariants:
- They accept, reject and produce exactly what the functions of `decoders.py` and `encoders.py` do.
- Every access to a buffer is bounds-checked, and no fixed-width number can overflow, so the interpreted and the
  compiled form behave alike.
- Compiled code never releases the GIL, so both classes let other threads run whenever they move to a new buffer.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, final

from blumfeld.kernel import let_threads_run
from blumfeld.protocol.errors import ProtocolError
from blumfeld.protocol.fields import UnsupportedFieldError
from blumfeld.protocol.primitives import MAX_COPIED_RECORDS_BYTES, MAX_ELEMENTS, MAX_STRING_BYTES, Buffer

if TYPE_CHECKING:
    from mypy_extensions import i64

NEW_LIST: Final[list[Any]] = []
"""The default argument for an array, which a constructor replaces with a new list."""

_WINDOW_BYTES: Final = 1024
_FIRST_BUFFER: Final = bytes(256)
_PART_BYTES: Final = 64 * 1024
_SHORT_BYTES: Final = 48
"""The size up to which a loop copies bytes faster than a slice assignment does."""
_MAX_UNBOXED: Final = 2**62 - 1
"""The largest integer that mypyc can compare without creating an object."""


@final
class Reader:
    """Reads the fields of one message. Raises only ProtocolError.

    mypyc indexes only `bytes` without a Python call. The reader therefore copies a small window of its buffer, and
    moves the window when it reaches the end. Records are skipped, and returned as slices of the buffer.
    """

    def __init__(self, message: str, version: int, flexible: bool, buffer: Buffer, position: int) -> None:
        self._message = message
        self._version = version
        self.flexible = flexible
        self._buffer: Any = buffer
        self._end: i64 = len(buffer)
        self._window = bytes(buffer) if self._end <= _WINDOW_BYTES else b""
        self._window_start: i64 = 0
        self._at: i64 = position  # relative to the window, and possibly beyond it
        self._room: i64 = min(MAX_ELEMENTS, self._end)

    def _error(self, reason: str) -> ProtocolError:
        return ProtocolError(f"{self._message} v{self._version}: {reason}")

    def position(self) -> i64:
        return self._window_start + self._at

    def _take(self, size: i64) -> i64:
        """Consume `size` bytes, and return their index in the window."""
        if self._at + size > len(self._window):
            self._move_window(size)
        at = self._at
        self._at = at + size
        return at

    def _move_window(self, size: i64) -> None:
        start = self.position()
        self._require(size)
        self._window = bytes(self._view(start, max(_WINDOW_BYTES, size)))
        self._window_start = start
        self._at = 0
        let_threads_run()

    def _require(self, size: i64) -> None:
        missing = self.position() + size - self._end
        if missing > 0:
            raise self._error(f"{missing} bytes are missing")

    def _view(self, start: i64, size: i64) -> memoryview:
        if not isinstance(self._buffer, memoryview):
            self._buffer = memoryview(self._buffer)
        view: memoryview = self._buffer[start : start + size]
        return view

    def _byte(self) -> i64:
        at = self._take(1)
        return self._window[at]

    def _signed(self, size: i64) -> i64:
        at = self._take(size)
        window = self._window
        value: i64 = window[at]
        if value > 127:
            value -= 256
        for index in range(at + 1, at + size):
            value = value * 256 + window[index]
        return value

    def _bytes(self, size: i64) -> bytes:
        at = self._take(size)
        return self._window[int(at) : int(at + size)]

    def varint(self) -> i64:
        value: i64 = 0
        shift: i64 = 0
        while shift < 35:
            byte = self._byte()
            value |= (byte & 0x7F) << shift
            if byte < 0x80:
                if value > 0xFFFFFFFF:
                    break
                return value
            shift += 7
        raise self._error("a varint has more than 32 bits")

    def boolean(self) -> bool:
        return self._byte() != 0

    def int8(self) -> int:
        return self._signed(1)

    def int16(self) -> int:
        return self._signed(2)

    def int32(self) -> int:
        return self._signed(4)

    def int64(self) -> int:
        return self._signed(8)

    def uuid(self) -> bytes:
        return self._bytes(16)

    def length(self, name: str, compact: bool, nullable: bool, prefix_size: i64 = 4) -> i64:
        """Read the length of a string, records or an array. Return -1 for null."""
        length = self.varint() - 1 if compact else self._signed(prefix_size)
        if length < -1 or (length == -1 and not nullable):
            raise self._error(f"{name} is null or has length {length + 1 if compact else length}")
        return length

    def string(self, size: i64) -> str:
        if size > MAX_STRING_BYTES:
            raise self._error(f"a string is longer than {MAX_STRING_BYTES} bytes")
        try:
            return self._bytes(size).decode()
        except UnicodeDecodeError as error:
            raise self._error(str(error)) from error

    def records(self, size: i64) -> Buffer:
        self._require(size)
        records = self._view(self.position(), size)
        self._at += size
        return records

    def expect_numbers(self, name: str, count: i64, size: i64) -> None:
        remaining = self._end - self.position()
        if count * size > remaining:
            raise self._error(f"{name} has {count} elements, but {remaining} bytes remain")

    def expect_elements(self, name: str, count: i64) -> None:
        """Count structs or tagged fields against the limit of the message, before any of them is created."""
        if count > self._room:
            raise self._error(f"{name}: {count} elements exceed the limit of {self._room}")
        self._room -= count

    def tag_count(self) -> i64:
        count = self.varint() if self.flexible else 0
        self.expect_elements("tagged fields", count)
        return count

    def unknown_tag(self, fields: dict[int, bytes] | None, tag: i64, size: i64) -> dict[int, bytes]:
        """Read the value of a tagged field that is not declared, and return `fields` with it."""
        if fields is None:
            fields = {}
        fields[tag] = self._bytes(size)
        return fields

    def end_tag(self, tag: i64, start: i64, size: i64) -> None:
        if self.position() != start + size:
            raise self._error(f"tagged field {tag} is not {size} bytes long as declared")

    def finish(self, may_be_followed: bool) -> None:
        trailing = self._end - self.position()
        if trailing and not may_be_followed:
            raise self._error(f"{trailing} unexpected trailing bytes")


@final
class Writer:
    """Writes the fields of one message or of one tagged field. A number that does not fit raises OverflowError."""

    def __init__(self, message: str, version: int, flexible: bool) -> None:
        self._message = message
        self._version = version
        self.flexible = flexible
        self._parts: list[Buffer] = []
        self._buffer = bytearray(_FIRST_BUFFER)
        self._size: i64 = 0

    def error(self, reason: str) -> UnsupportedFieldError:
        return UnsupportedFieldError(f"{self._message} v{self._version}{reason}")

    def unsupported(self, name: str, value: object) -> UnsupportedFieldError:
        return self.error(f" has no field {name}, but it is set to {value!r}")

    def _reserve(self, size: i64) -> i64:
        """Append `size` bytes for the caller to fill, and return their index in the buffer."""
        if self._size + size > len(self._buffer):
            self._make_room(size)
        at = self._size
        self._size = at + size
        return at

    def _make_room(self, size: i64) -> None:
        if self._size >= _PART_BYTES:
            self._end_part()
            let_threads_run()
        if self._size + size > len(self._buffer):
            self._buffer.extend(bytes(self._size + size))

    def _end_part(self) -> None:
        self._parts.append(bytes(self._buffer[: int(self._size)]))
        self._size = 0

    def parts(self) -> list[Buffer]:
        """Return everything that was written. The writer cannot be used after that."""
        self._end_part()
        return self._parts

    def joined(self) -> bytes:
        """Return everything that was written as one byte string. The writer cannot be used after that."""
        return b"".join(self.parts()) if self._parts else bytes(self._buffer[: int(self._size)])

    def _number(self, value: i64, size: i64) -> None:
        first = self._reserve(size)
        buffer = self._buffer
        at = first + size
        while at > first:
            at -= 1
            buffer[at] = value & 0xFF
            value >>= 8

    def _copy(self, data: Buffer, size: i64) -> None:
        at = self._reserve(size)
        self._buffer[at : at + size] = data

    def _bytes(self, data: bytes) -> None:
        size: i64 = len(data)
        if size > _SHORT_BYTES:
            self._copy(data, size)
            return
        at = self._reserve(size)
        buffer = self._buffer
        for index in range(size):
            buffer[at + index] = data[index]

    def _varint(self, value: i64) -> None:
        while value > 0x7F:
            self._number(value | 0x80, 1)
            value >>= 7
        self._number(value, 1)

    def _in_range(self, value: int, limit: int, size: i64) -> None:
        if value < -limit - 1 or value > limit:
            raise OverflowError(f"{value} does not fit in {size * 8} bits")
        self._number(value, size)

    def boolean(self, value: bool) -> None:
        self._number(1 if value else 0, 1)

    def int8(self, value: int) -> None:
        self._in_range(value, 0x7F, 1)

    def int16(self, value: int) -> None:
        self._in_range(value, 0x7FFF, 2)

    def int32(self, value: int) -> None:
        self._in_range(value, 0x7FFFFFFF, 4)

    def int64(self, value: int) -> None:
        if -_MAX_UNBOXED <= value <= _MAX_UNBOXED:
            self._number(value, 8)
        else:
            self._bytes(value.to_bytes(8, "big", signed=True))

    def uuid(self, value: bytes) -> None:
        self._bytes(value if len(value) == 16 else value[:16].ljust(16, b"\0"))

    def length(self, length: i64, compact: bool, prefix_size: i64 = 4) -> None:
        """Write the length of a string, records or an array, which is -1 for null."""
        if compact:
            self._varint(length + 1)
        elif length > 0x7FFFFFFF:
            raise OverflowError(f"the length {length} does not fit in 32 bits")
        else:
            self._number(length, prefix_size)

    def string(self, name: str, value: str, compact: bool) -> None:
        raw = value.encode()
        if len(raw) > MAX_STRING_BYTES:
            raise self.error(f": {name} has {len(raw)} bytes, but at most {MAX_STRING_BYTES} are allowed")
        self.length(len(raw), compact, 2)
        self._bytes(raw)

    def records(self, value: Buffer, compact: bool) -> None:
        size: i64 = len(value)
        self.length(size, compact)
        if (size + 1 if compact else size) > MAX_COPIED_RECORDS_BYTES:
            self._end_part()
            self._parts.append(value)
        elif size:
            self._copy(value, size)

    def for_tag(self) -> Writer:
        """Return a writer for the value of a tagged field, whose size must be known before it is written."""
        return Writer(self._message, self._version, self.flexible)

    def end_tag(self, fields: dict[int, bytes] | None, tag: int) -> dict[int, bytes]:
        """Return a copy of `fields` with everything that was written as the value of `tag`."""
        return {**(fields or {}), tag: self.joined()}

    def tagged_fields(self, fields: dict[int, bytes] | None) -> None:
        if not self.flexible:
            return
        if fields is None:
            self._number(0, 1)
            return
        self._varint(len(fields))
        for tag in sorted(fields):
            self._varint(tag)
            self._varint(len(fields[tag]))
            self._bytes(fields[tag])
