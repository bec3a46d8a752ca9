"""The state of a transactional ID and its transitions (KIP-98, KIP-360, KIP-890).

- EMPTY or COMPLETE_* to ONGOING: partitions are added.
- ONGOING to PREPARE_COMMIT or PREPARE_ABORT: the transaction is ended.
- PREPARE_* to the matching COMPLETE_*: all markers are written.
- EMPTY or COMPLETE_* to EMPTY: a producer initializes.
- EMPTY or COMPLETE_* to PREPARE_ABORT: a KIP-890 client aborts without an open transaction.

Invariants:
- The outcome is final once the PREPARE_* record is committed.
- An epoch is never issued twice for the same producer ID. The highest epoch is reserved for fencing.
"""

from __future__ import annotations

from enum import IntEnum
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterable

    from blumfeld.coordinator.txn.markers import TopicPartition

NO_ID = -1
NO_EPOCH = -1
NO_TIME = -1
MAX_EPOCH = 2**15 - 1
MAX_ISSUED_EPOCH = MAX_EPOCH - 1

EPOCH_BUMP_VERSION = 2
"""The transaction.version level from which the end of each transaction bumps the producer epoch."""


class TransactionState(IntEnum):
    """The state of a transaction. The values are those in the log, and `title` is the name that clients see."""

    EMPTY = 0
    ONGOING = 1
    PREPARE_COMMIT = 2
    PREPARE_ABORT = 3
    COMPLETE_COMMIT = 4
    COMPLETE_ABORT = 5
    DEAD = 6
    PREPARE_EPOCH_FENCE = 7

    @property
    def title(self) -> str:
        return "".join(word.capitalize() for word in self.name.split("_"))


PREPARED = (TransactionState.PREPARE_COMMIT, TransactionState.PREPARE_ABORT)


class Transaction(NamedTuple):
    """The persisted state of one transactional ID."""

    producer_id: int
    previous_producer_id: int = NO_ID
    """The producer ID that the transactional ID had before its last state transition."""
    next_producer_id: int = NO_ID
    """The producer ID to use after the transaction completes.

    It is set when the epochs of the current ID are exhausted.
    """
    producer_epoch: int = NO_EPOCH
    timeout_ms: int = 0
    state: TransactionState = TransactionState.EMPTY
    partitions: frozenset[TopicPartition] = frozenset()
    updated_ms: int = NO_TIME
    started_ms: int = NO_TIME
    client_version: int = 0
    """The transaction version (KIP-890) of the client request that caused the last state transition."""

    @property
    def is_exhausted(self) -> bool:
        """Whether all epochs of the producer ID have been used, so that the producer needs a new ID."""
        return self.producer_epoch >= MAX_ISSUED_EPOCH

    @property
    def is_prepared(self) -> bool:
        """Whether the outcome is decided but the markers are not all written yet."""
        return self.state in PREPARED

    def initialized(self, producer_id: int, producer_epoch: int, timeout_ms: int, now_ms: int) -> Transaction:
        """Return the transaction in the EMPTY state, with the producer ID, epoch and timeout from InitProducerId."""
        assert self.state not in (TransactionState.ONGOING, *PREPARED), "the transaction would never get its markers"
        return self._next(
            TransactionState.EMPTY,
            now_ms,
            producer_id=producer_id,
            producer_epoch=producer_epoch,
            timeout_ms=timeout_ms,
            partitions=frozenset(),
            started_ms=NO_TIME,
        )

    def with_partitions(self, added: Iterable[TopicPartition], client_version: int, now_ms: int) -> Transaction:
        """Return the state after adding partitions. If no transaction is open, this starts one."""
        assert not self.is_prepared, "a prepared transaction cannot be reopened"
        return self._next(
            TransactionState.ONGOING,
            now_ms,
            partitions=self.partitions.union(added),
            started_ms=self.started_ms if self.state is TransactionState.ONGOING else now_ms,
            client_version=client_version,
        )

    def prepared(
        self, *, committed: bool, epoch: int, next_producer_id: int, client_version: int, now_ms: int
    ) -> Transaction:
        """Return the transaction in the PREPARE_COMMIT or PREPARE_ABORT state.

        If no transaction was open, the start time is set to `now_ms`.
        """
        assert not self.is_prepared, "the outcome of a prepared transaction is final"
        assert epoch >= self.producer_epoch, "the producer epoch must not decrease"
        return self._next(
            TransactionState.PREPARE_COMMIT if committed else TransactionState.PREPARE_ABORT,
            now_ms,
            producer_epoch=epoch,
            next_producer_id=next_producer_id,
            started_ms=self.started_ms if self.state is TransactionState.ONGOING else now_ms,
            client_version=client_version,
        )

    def completed(self, now_ms: int) -> Transaction:
        """Return a copy of this transaction whose state is COMPLETE_COMMIT or COMPLETE_ABORT.

        Call this method after all transaction markers are written.
        """
        assert self.is_prepared, "a transaction cannot complete before its outcome is decided"
        committed = self.state is TransactionState.PREPARE_COMMIT
        state = TransactionState.COMPLETE_COMMIT if committed else TransactionState.COMPLETE_ABORT
        producer_id, epoch = self.next_identity
        return self._next(
            state,
            now_ms,
            producer_id=producer_id,
            producer_epoch=epoch,
            next_producer_id=NO_ID,
            partitions=frozenset(),
        )

    @property
    def next_identity(self) -> tuple[int, int]:
        """The producer ID and epoch that the producer will use after this transaction completes."""
        if self.client_version >= EPOCH_BUMP_VERSION and self.next_producer_id != NO_ID:
            return self.next_producer_id, 0
        return self.producer_id, self.producer_epoch

    def _next(self, state: TransactionState, now_ms: int, **changes: object) -> Transaction:
        changed = {"state": state, "previous_producer_id": self.producer_id, "updated_ms": now_ms, **changes}
        return self._replace(**changed)  # type: ignore[arg-type]  # The keyword arguments cannot be type-checked.
