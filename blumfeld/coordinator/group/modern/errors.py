"""The exception with which a group rejects a request."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from blumfeld.protocol.errors import ErrorCode


class RequestRejected(Exception):
    """A request was rejected without changing any state. The error code and message are returned to the client."""

    def __init__(self, error: ErrorCode, message: str) -> None:
        super().__init__(message)
        self.error = error
        self.message = message
