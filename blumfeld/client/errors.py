"""What goes wrong between this client and a cluster, as exceptions that name the error code.

ClientError
├── RequestFailed      the broker answered with an error code
│   └── Rebalanced     a commit came too late: the group has gone on
├── CorruptRecords     a fetched batch is damaged
├── NoKafka            what answers is no Kafka broker
└── NoBroker           none of the bootstrap servers, or not the one needed, could be reached
    └── OutOfReach     a broker that the cluster names, at the address that it names

How a conversation with one broker fails is told by `LinkError` and its kinds: they are had from here, too.
"""

from __future__ import annotations

from collections.abc import Collection

from blumfeld.protocol.errors import ErrorCode
from blumfeld.rpc.errors import (
    Closed,
    HandshakeFailed,
    LinkError,
    LoginFailed,
    TimedOut,
    Unreachable,
    UnsupportedByPeer,
)

__all__ = [
    "ClientError",
    "Closed",
    "CorruptRecords",
    "HandshakeFailed",
    "LinkError",
    "LoginFailed",
    "NoBroker",
    "NoKafka",
    "OutOfReach",
    "Rebalanced",
    "RequestFailed",
    "TimedOut",
    "Unreachable",
    "UnsupportedByPeer",
    "check",
    "no_such_partition",
]


class ClientError(Exception):
    """Base of this client's errors."""


class RequestFailed(ClientError):
    """A broker refused: `code` says why, `subject` and the message what was asked."""

    def __init__(self, code: int, what: str, message: str | None = None) -> None:
        self.code = ErrorCode(code)
        self.subject = what
        super().__init__(": ".join(filter(None, (what, self.code.name, message or self.code.text))))


class Rebalanced(RequestFailed):
    """Positions were not committed, as the group has given partitions out anew: `poll` says which are ours now."""


class CorruptRecords(ClientError):
    """A fetched batch is damaged. `offset` is its first unread offset and `next_offset` follows it."""

    def __init__(self, topic: str, partition: int, offset: int, next_offset: int, cause: str) -> None:
        self.topic = topic
        self.partition = partition
        self.offset = offset
        self.next_offset = next_offset
        super().__init__(f"the batch at offset {offset} of topic {topic}, partition {partition} is corrupt: {cause}")


class NoKafka(ClientError):
    """What answers does not speak the protocol."""


class NoBroker(ClientError):
    """No broker could be reached."""


class OutOfReach(NoBroker):
    """The cluster answers, but not the broker that is needed, at the address that the cluster has for it."""


def no_such_partition(topic: str, partition: int, known: Collection[int]) -> ValueError:
    """What to raise where a topic was asked for a partition that it does not have."""
    has = "only partition 0" if len(known) == 1 else f"partitions 0 to {max(known)}" if known else "none"
    return ValueError(f"topic {topic} has no partition {partition}: it has {has}")


def check(code: int, what: str, message: str | None = None) -> None:
    """Raise RequestFailed unless `code` is NONE."""
    if code != ErrorCode.NONE:
        raise RequestFailed(code, what, message)
