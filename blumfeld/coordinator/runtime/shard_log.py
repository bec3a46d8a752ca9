"""The interface through which a coordinator uses the log of one internal topic partition.

`ReplicaLog` is the real implementation. Tests use an in-memory one.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple, Protocol

if TYPE_CHECKING:
    from collections.abc import Callable

    from blumfeld.protocol.primitives import Buffer, Bytes
    from blumfeld.storage.log.results import AppendResult
    from blumfeld.storage.producer_state.state_manager import Verification


class Transaction(NamedTuple):
    """The producer ID and epoch of the transaction in which a coordinator writes records."""

    producer_id: int
    producer_epoch: int
    verification: Verification | None = None
    """The proof that the coordinator has verified the transaction, required for its first write (KIP-890)."""


class ShardLog(Protocol):
    """The log of one partition that this broker leads. The log must not be used after `close`."""

    @property
    def log_start_offset(self) -> int: ...

    @property
    def log_end_offset(self) -> int: ...

    @property
    def high_watermark(self) -> int:
        """The offset below which records are committed: replicated, and flushed as far as flush.messages requires."""
        ...

    @property
    def leader_epoch(self) -> int: ...

    @property
    def max_batch_bytes(self) -> int:
        """The largest batch size that the log accepts."""
        ...

    def append(
        self, batch: Bytes, now_ms: int, *, verification: Verification | None = None, transaction_version: int = 0
    ) -> AppendResult:
        """Append one batch as the leader, with acks=all. The caller must then call `notify_waiters`.

        Pass `verification`, the KIP-890 verification guard, with the first write of a transaction. Pass
        `transaction_version` with a transaction marker.
        """
        ...

    def notify_waiters(self) -> None:
        """Wake the pending fetch requests that are waiting for new records.

        The high watermark may advance during this call.
        """
        ...

    async def read(self, offset: int, max_bytes: int) -> Buffer:
        """Read whole batches, starting with the one that contains `offset`. Raise OSError if the read fails.

        The result has at least one batch, unless `offset` is the end of the log.
        """
        ...

    def delete_before(self, offset: int) -> None:
        """Delete the committed records below `offset`."""
        ...

    def watch(self, on_commit: Callable[[], None]) -> None:
        """Call `on_commit` whenever the high watermark advances, until `close` is called."""
        ...

    def close(self) -> None:
        """Stop watching the partition."""
        ...
