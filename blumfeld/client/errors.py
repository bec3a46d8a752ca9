"""The exceptions that the client raises.

- ClientError: the base class.
- RequestFailed: the broker returned an error code. Its subclass Rebalanced reports an offset commit that failed because
  the group has rebalanced, and NoController a request that no active controller has answered.
- CorruptRecords: a fetched batch is damaged.
- NoKafka: the server does not speak the Kafka protocol.
- NoBroker: no suitable broker could be reached. Its subclass OutOfReach reports an unreachable advertised address.
- WrongCluster: a request was not sent, because an advertised address leads to another cluster.

`NodeConnectionError` and its subclasses, which report failures of a single connection, are re-exported here.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from contextlib import contextmanager

from blumfeld.protocol.errors import ErrorCode
from blumfeld.rpc.errors import (
    Closed,
    HandshakeFailed,
    LoginFailed,
    NodeConnectionError,
    TimedOut,
    Unreachable,
    UnsupportedByPeer,
)

__all__ = [
    "ClientError",
    "Closed",
    "CorruptRecords",
    "HandshakeFailed",
    "LoginFailed",
    "NoBroker",
    "NoController",
    "NoKafka",
    "NodeConnectionError",
    "OutOfReach",
    "Rebalanced",
    "RequestFailed",
    "TimedOut",
    "Unreachable",
    "UnsupportedByPeer",
    "WrongCluster",
    "check",
    "is_authentication_error",
    "is_denied",
    "naming_changes",
    "no_such_partition",
]


class ClientError(Exception):
    """The base class of client errors."""


class RequestFailed(ClientError):
    """A broker rejected a request. `code` is the error code and `subject` describes the operation or resource."""

    def __init__(self, code: int, what: str, message: str | None = None) -> None:
        self.code = ErrorCode(code)
        self.subject = what
        super().__init__(": ".join(filter(None, (what, self.code.name, message or self.code.text))))


class Rebalanced(RequestFailed):
    """An offset commit failed because the group has rebalanced. The next `poll` updates the assignment."""


class NoController(RequestFailed):
    """A broker responds, but no active controller has answered the request that it had to forward."""

    def __init__(self, what: str) -> None:
        cause = (
            "no active controller responded. The quorum has a leader only while a majority of its voters is running."
        )
        super().__init__(ErrorCode.REQUEST_TIMED_OUT, what, cause)


class CorruptRecords(ClientError):
    """A fetched record batch is damaged.

    `offset` is the first unread offset in the batch, and `next_offset` is the offset after the batch.
    """

    def __init__(self, topic: str, partition: int, offset: int, next_offset: int, cause: str) -> None:
        self.topic = topic
        self.partition = partition
        self.offset = offset
        self.next_offset = next_offset
        super().__init__(f"the batch at offset {offset} of topic {topic}, partition {partition} is corrupt: {cause}")


class NoKafka(ClientError):
    """The server does not speak the Kafka protocol."""


class NoBroker(ClientError):
    """No broker could be reached. `timed_out` is true if at least one of them may only be slow."""

    timed_out = False


class OutOfReach(NoBroker):
    """The cluster is reachable, but the required broker cannot be reached at its advertised address."""

    node_id = -1


class WrongCluster(ClientError):
    """A request was not sent, because the broker at an advertised address belongs to another cluster."""


def is_authentication_error(error: Exception) -> bool:
    """Return whether an error is a failed TLS handshake or login, or was caused by one."""
    return any(isinstance(each, HandshakeFailed | LoginFailed) for each in (error, error.__cause__))


def is_denied(error: Exception) -> bool:
    """Return whether the cluster's authorizer has refused a request."""
    return isinstance(error, RequestFailed) and error.code.name.endswith("_AUTHORIZATION_FAILED")


@contextmanager
def naming_changes(verb: str) -> Iterator[list[str]]:
    """Yield a list for the finished parts of a change. If another part fails, its error names them after `verb`."""
    done: list[str] = []
    try:
        yield done
    except ClientError as error:
        if done:
            error.args = (f"{error}\nAlready {verb}: {', '.join(done)}.",)
        raise


def no_such_partition(topic: str, partition: int, known: Collection[int]) -> ValueError:
    """Return the error to raise for a partition that does not exist in a topic."""
    available = "only partition 0" if len(known) == 1 else f"partitions 0 to {max(known)}" if known else "no partitions"
    return ValueError(f"topic {topic} has no partition {partition}: it has {available}")


def check(code: int, subject: str, message: str | None = None) -> None:
    """Raise RequestFailed unless `code` is NONE."""
    if code != ErrorCode.NONE:
        raise RequestFailed(code, subject, message)


LinkError = NodeConnectionError  # Earlier name, kept for compatibility.
