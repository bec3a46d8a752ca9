"""Map PRODUCER_FENCED to an error code that older clients understand (KIP-588)."""

from __future__ import annotations

from blumfeld.protocol.errors import ErrorCode


def for_older_clients(error: ErrorCode) -> ErrorCode:
    """Replace PRODUCER_FENCED with INVALID_PRODUCER_EPOCH and return other errors unchanged."""
    return ErrorCode.INVALID_PRODUCER_EPOCH if error is ErrorCode.PRODUCER_FENCED else error
