"""The exception with which a group rejects a request."""

from __future__ import annotations

from blumfeld.protocol.errors import ErrorCode


class RequestRejected(Exception):
    """A request was rejected without changing any state. The error code and message are returned to the client."""

    def __init__(self, error: ErrorCode, message: str) -> None:
        super().__init__(message)
        self.error = error
        self.message = message


def fenced_epoch_error(epoch: int, member_epoch: int, assigned: str) -> RequestRejected:
    """Return the error for a heartbeat with the wrong `epoch`. `assigned` is "partitions" or "tasks"."""
    comparison = "greater" if epoch > member_epoch else "smaller"
    return RequestRejected(
        ErrorCode.FENCED_MEMBER_EPOCH,
        f"The member epoch ({epoch}) is {comparison} than the epoch known to the coordinator "
        f"({member_epoch}). The member must revoke all its {assigned} and rejoin.",
    )
