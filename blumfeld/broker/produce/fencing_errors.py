"""What clients are told that a successor has fenced: PRODUCER_FENCED, or what the older ones know (KIP-588)."""

from __future__ import annotations

from blumfeld.protocol.errors import ErrorCode


def for_older_clients(error: ErrorCode) -> ErrorCode:
    """INVALID_PRODUCER_EPOCH for PRODUCER_FENCED, all else as it is."""
    return ErrorCode.INVALID_PRODUCER_EPOCH if error is ErrorCode.PRODUCER_FENCED else error
