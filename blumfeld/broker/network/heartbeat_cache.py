"""What a member of a group says again and again: a frame that is decoded once.

Its heartbeats are all the same but for the correlation id. Owns such a frame and what it means. Whatever stands between
a request and its answer is there for each of them: only their bytes are not looked at anew.

Invariant: handlers leave heartbeats as they are.
"""

from __future__ import annotations

from struct import Struct
from typing import TYPE_CHECKING, Final

from blumfeld.broker.context import Context
from blumfeld.protocol.frame import decode_request_header

if TYPE_CHECKING:
    from blumfeld.broker.dispatch import Peer
    from blumfeld.protocol.schema import Request

LONGEST_REPEATED: Final = 1024
"""Longer ones are not kept for each member."""
_SIZE_BYTES: Final = 4
_KEY_AND_VERSION: Final = slice(4)
_CORRELATION_ID_AT: Final = 8  # where it is received; the rest follows
_REST_AT: Final = 12
_correlation_id = Struct(">i").unpack_from


class Repeated(bytearray):
    """A frame without its size, as it came first."""

    __slots__ = ("_begins", "_ends", "_size", "context", "request")

    def __init__(self, frame: bytearray) -> None:
        super().__init__(frame)
        self._size = _SIZE_BYTES + len(frame)
        self._begins = len(frame).to_bytes(_SIZE_BYTES, "big") + frame[_KEY_AND_VERSION]
        self._ends = bytes(frame[_REST_AT - _SIZE_BYTES :])
        self.context: Context | None = None
        """None until it is decoded."""
        self.request: Request

    def comes_again(self, received: bytearray, size: int) -> bool:
        """Whether these first bytes are the frame again, and nothing else. It takes over the new correlation id."""
        if (
            size != self._size
            or not received.startswith(self._ends, _REST_AT)
            or not received.startswith(self._begins)
            or self.context is None
        ):
            return False
        self.context.header.correlation_id = _correlation_id(received, _CORRELATION_ID_AT)[0]
        return True

    def understand(self, peer: Peer, request_type: type[Request], version: int) -> Context:
        """Find out what it asks for, and of whom it is."""
        header, body = decode_request_header(self)
        self.request = request_type.decode(body, version)
        self.context = Context(header, peer)
        return self.context
