"""Checks transaction invariants against the events that clients, coordinators and partitions report.

A transaction is identified by a number, independently of producer IDs and epochs. Each method raises `ViolationError`
as soon as it sees a violation.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.coordinator.txn.state import NO_ID, Transaction, TransactionState

if TYPE_CHECKING:
    from tests.sim.transactions.clients import Client
    from tests.sim.transactions.partitions import DataPartition

S = TransactionState
VALID_TRANSITIONS = {
    None: {S.EMPTY},
    S.EMPTY: {S.EMPTY, S.ONGOING, S.PREPARE_ABORT, None},
    S.ONGOING: {S.ONGOING, S.PREPARE_COMMIT, S.PREPARE_ABORT},
    S.PREPARE_COMMIT: {S.COMPLETE_COMMIT},
    S.PREPARE_ABORT: {S.COMPLETE_ABORT},
    S.COMPLETE_COMMIT: {S.EMPTY, S.ONGOING, S.PREPARE_ABORT, None},
    S.COMPLETE_ABORT: {S.EMPTY, S.ONGOING, S.PREPARE_ABORT, None},
}


class ViolationError(AssertionError):
    """A violated invariant."""


def require(holds: bool, what: str) -> None:
    if not holds:
        raise ViolationError(what)


class Checks:
    """The history of all transactions in one simulation."""

    def __init__(self) -> None:
        self.begun = 0
        self.asked_to_commit: set[int] = set()
        self.outcomes: dict[int, bool] = {}
        """Whether each transaction committed, according to its first marker or EndTxn response."""
        self.written: dict[int, set[DataPartition]] = {}
        """The partitions that acknowledged a write of each transaction."""
        self.decided: set[tuple[int, DataPartition]] = set()
        self._owners: dict[tuple[int, int], Client] = {}

    def begin(self) -> int:
        self.begun += 1
        self.written[self.begun] = set()
        return self.begun

    def granted(self, client: Client, producer_id: int, epoch: int) -> None:
        """Check that no other client has received this producer ID and epoch."""
        owner = self._owners.setdefault((producer_id, epoch), client)
        require(owner is client, f"{owner} and {client} both have epoch {epoch} of producer {producer_id}")

    def record_outcome(self, transaction: int, *, committed: bool) -> None:
        """Record the outcome that a client received."""
        self._agree(transaction, committed, "the EndTxn response")

    def marked(self, partition: DataPartition, transactions: set[int], *, committed: bool) -> None:
        """Record a marker, and check that it ends exactly one transaction."""
        require(len(transactions) == 1, f"transactions {transactions} end together in {partition}")
        (transaction,) = transactions
        self._agree(transaction, committed, f"the marker in {partition}")
        self.decided.add((transaction, partition))

    def _agree(self, transaction: int, committed: bool, who: str) -> None:
        known = self.outcomes.setdefault(transaction, committed)
        require(
            known is committed,
            f"transaction {transaction}: {who} has committed={committed}, which contradicts an earlier outcome",
        )
        asked = not committed or transaction in self.asked_to_commit
        require(asked, f"transaction {transaction} is committed, which its producer never asked for")

    def step(self, transactional_id: str, before: Transaction | None, after: Transaction | None) -> None:
        """Check the state transition, producer ID and epoch of a transaction log record."""
        states = None if before is None else before.state, None if after is None else after.state
        require(states[1] in VALID_TRANSITIONS[states[0]], f"{transactional_id}: {states[0]!r} → {states[1]!r}")
        if before is None or after is None:
            return
        if after.producer_id == before.producer_id:
            grows = after.producer_epoch >= before.producer_epoch
            require(grows, f"{transactional_id}: epoch {before.producer_epoch} → {after.producer_epoch}")
        else:
            require(after.producer_id > before.producer_id, f"{transactional_id}: an old producer ID was reused")
            promised = before.next_producer_id
            require(
                promised in (NO_ID, after.producer_id),
                f"{transactional_id}: the new producer ID differs from the recorded next producer ID",
            )

    def at_the_end(self, partitions: list[DataPartition]) -> None:
        """Check that every transaction has a marker in each of its partitions after healing."""
        for partition in partitions:
            open_ones = {p: sorted(t) for p, t in partition.waiting.items()}
            require(not open_ones, f"{partition}: no marker for {open_ones}")
            require(partition.producers.first_unstable_offset < 0, f"{partition}: the last stable offset is stuck")
        for transaction, written in self.written.items():
            if transaction in self.outcomes:
                for partition in written:
                    marked = partition.deleted or (transaction, partition) in self.decided
                    require(marked, f"transaction {transaction} ended, but not in {partition}")
