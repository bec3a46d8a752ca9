"""Splits a byte stream into frames, for fake peers and proxies."""

from blumfeld.protocol.errors import ProtocolError
from blumfeld.protocol.frame import SIZE
from blumfeld.protocol.primitives import Buffer


class FrameReader:
    """An incremental parser that splits a byte stream into frames."""

    __slots__ = ("_buffer", "limit")

    def __init__(self, limit: int) -> None:
        self.limit = limit
        """The maximum frame size in bytes."""
        self._buffer = bytearray()

    def feed(self, data: Buffer) -> list[bytes]:
        """Add `data` to the buffer and return the completed frames without their size prefixes.

        Raises ProtocolError as soon as a size prefix is negative or over the limit. The reader cannot be used after
        that.
        """
        buffer = self._buffer
        buffer += data
        frames = []
        start, available = 0, len(buffer)
        while available - start >= SIZE.size:
            size = SIZE.unpack_from(buffer, start)[0]
            if not 0 <= size <= self.limit:
                raise ProtocolError(f"invalid frame size of {size} bytes; at most {self.limit} are allowed")
            end = start + SIZE.size + size
            if end > available:
                break
            frames.append(bytes(memoryview(buffer)[start + SIZE.size : end]))
            start = end
        del buffer[:start]
        return frames
