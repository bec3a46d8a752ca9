"""The format of the epoch tables.

    state            version | n-1     n    n+1     -1
    empty,committed  2,3     | FENCED  ok*  FENCED  FENCED

The columns left of the bar are the arguments of a function that prepares the state and returns a `Probe`. A row applies
to every combination of its comma-separated values. The columns right of the bar are the epochs to send, and `n` is the
receiver's current epoch. A cell holds the response. A star means that the request changes the receiver's state, so
every cell without a star also asserts that nothing changes.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import product
from typing import Any, NamedTuple

from blumfeld.protocol.errors import ErrorCode

SHORT_NAMES = {
    ErrorCode.NONE: "ok",
    ErrorCode.CONCURRENT_TRANSACTIONS: "CONCURRENT",
    ErrorCode.FENCED_LEADER_EPOCH: "OLD_LEADER",
    ErrorCode.FENCED_MEMBER_EPOCH: "REJOIN",
    ErrorCode.FENCED_STATE_EPOCH: "OLD_STATE",
    ErrorCode.FETCH_SESSION_ID_NOT_FOUND: "NO_FETCH_ID",
    ErrorCode.GROUP_ID_NOT_FOUND: "NO_GROUP",
    ErrorCode.ILLEGAL_GENERATION: "ILLEGAL",
    ErrorCode.INVALID_FETCH_SESSION_EPOCH: "FETCH_EPOCH",
    ErrorCode.INVALID_PRODUCER_EPOCH: "BAD_EPOCH",
    ErrorCode.INVALID_PRODUCER_ID_MAPPING: "BAD_ID",
    ErrorCode.INVALID_REQUEST: "INVALID",
    ErrorCode.INVALID_SHARE_SESSION_EPOCH: "SHARE_EPOCH",
    ErrorCode.INVALID_TXN_STATE: "BAD_STATE",
    ErrorCode.NOT_LEADER_OR_FOLLOWER: "NOT_LEADER",
    ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER: "OUT_OF_ORDER",
    ErrorCode.PRODUCER_FENCED: "FENCED",
    ErrorCode.REBALANCE_IN_PROGRESS: "REBALANCE",
    ErrorCode.SHARE_SESSION_NOT_FOUND: "NO_SESSION",
    ErrorCode.STALE_BROKER_EPOCH: "STALE_BROKER",
    ErrorCode.STALE_MEMBER_EPOCH: "STALE",
    ErrorCode.TRANSACTION_ABORTABLE: "ABORTABLE",
    ErrorCode.UNKNOWN_LEADER_EPOCH: "NEW_LEADER",
    ErrorCode.UNKNOWN_MEMBER_ID: "NO_MEMBER",
}
"""Other errors appear under their full names."""


class Probe(NamedTuple):
    """A receiver in a known state. `send` and `close` may be coroutine functions."""

    epoch: int
    send: Callable[[int], Any]
    """Sends the request with the given epoch, and returns an error code or a word that describes the response."""
    snapshot: Callable[[], object]
    """Returns the state that a rejected request must not change."""
    close: Callable[[], Any] = lambda: None


class Table(NamedTuple):
    """The expected responses for some request fields, which are named like `EndTxn.producer_epoch`."""

    prepare: Callable[..., Any]
    text: str
    fields: tuple[str, ...]

    def rows(self) -> Iterator[tuple[dict[str, int | str], dict[str, str]]]:
        """Yield each combination of arguments, with its expected cells by column."""
        lines = [[side.split() for side in line.split("|")] for line in self.text.strip().splitlines()]
        (names, columns), *rows = lines
        for choices, cells in rows:
            for words in product(*(choice.split(",") for choice in choices)):
                values = [int(word) if word.isdigit() else word for word in words]
                yield dict(zip(names, values, strict=True)), dict(zip(columns, cells, strict=True))


def table(text: str, *fields: str) -> Callable[[Callable[..., Any]], Table]:
    return lambda prepare: Table(prepare, text, fields)


def epoch_of(column: str, current: int) -> int:
    """Return the epoch that a heading such as `n-1` or `0` stands for."""
    return current + int(column[1:] or 0) if column.startswith("n") else int(column)


def relative(epoch: int, current: int) -> str:
    """Describe an epoch in a response as `n`, `n+1` and so on."""
    return "n" if epoch == current else f"n{epoch - current:+}"
