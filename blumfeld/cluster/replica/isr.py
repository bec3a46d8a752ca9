"""Tracks a partition's committed ISR and at most one proposed change that the controller has not committed yet.

A proposal ends when the controller commits it, when it is rejected with INELIGIBLE_REPLICA or OPERATION_NOT_ATTEMPTED,
or when metadata with a new partition epoch arrives. After a retriable error it is sent again.

Invariants:
- There is at most one proposal at a time. It carries the leader epoch and partition epoch in which it was made.
- The maximal ISR contains every replica that the controller may consider in sync: a joining replica as soon as it is
  proposed, and a leaving replica until its removal is committed. The high watermark waits for all of them (KIP-497).
- After an error that leaves the outcome unknown, such as FENCED_LEADER_EPOCH, the proposal stays until new metadata
  arrives.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

from collections.abc import Iterable
from enum import Enum, auto
from functools import lru_cache
from typing import TYPE_CHECKING, Final

from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from blumfeld.cluster.replica.partition import Partition

NOT_APPLIED_ERRORS: Final = frozenset({ErrorCode.INELIGIBLE_REPLICA, ErrorCode.OPERATION_NOT_ATTEMPTED})
"""The errors that guarantee that the controller did not apply the proposal."""

WAIT_FOR_METADATA: Final = frozenset(
    {
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode.UNKNOWN_TOPIC_ID,
        ErrorCode.FENCED_LEADER_EPOCH,
        ErrorCode.INVALID_UPDATE_VERSION,
        ErrorCode.INVALID_REQUEST,
        ErrorCode.NEW_LEADER_ELECTED,
    }
)
"""The errors that indicate that the local state may be stale.

After one of them, the maximal ISR is kept until new metadata arrives.
"""


_NO_BROKERS: Final[frozenset[int]] = frozenset()


@lru_cache(maxsize=1000)
def _interned_set(members: tuple[int, ...]) -> frozenset[int]:
    """Return a shared frozenset of the members. This saves memory, because most partitions have the same few ISRs."""
    return frozenset(members)


class IsrProposal:
    """An ISR change that a partition leader proposes to the controller.

    Proposals are compared by identity in `Isr.is_current`.
    """

    __slots__ = ("isr", "leader_epoch", "leader_recovery_state", "partition", "partition_epoch")

    def __init__(self, partition: Partition, isr: tuple[tuple[int, int], ...], leader_recovery_state: int) -> None:
        self.partition = partition
        self.leader_epoch = partition.leader_epoch
        self.partition_epoch = partition.partition_epoch
        self.isr = isr
        """The proposed members as (broker ID, broker epoch) pairs. The epoch is -1 if it is unknown."""
        self.leader_recovery_state = leader_recovery_state


class ProposalOutcome(Enum):
    """The outcome of an ISR proposal."""

    COMMITTED = auto()
    ROLLED_BACK = auto()
    WAITING = auto()
    RETRY = auto()


class Isr:
    """The committed ISR of a partition and its pending change."""

    __slots__ = ("changed_brokers", "committed", "ineligible", "maximal", "proposal")

    def __init__(self, committed: Iterable[int] = ()) -> None:
        self.commit(committed)

    def commit(self, members: Iterable[int]) -> None:
        """Set the ISR that the controller has committed, and drop any pending proposal."""
        self.committed = self.maximal = _interned_set(tuple(members))
        self.proposal: IsrProposal | None = None
        self.ineligible = _NO_BROKERS
        """The brokers that the controller rejected as ineligible. Other followers are proposed first."""
        self.changed_brokers = _NO_BROKERS
        """The brokers whose registration has changed since the ISR change was proposed.

        If the controller rejects one of them as ineligible, that rejection may already be outdated.
        """

    def on_brokers_changed(self, brokers: Iterable[int]) -> None:
        """Allow the given brokers to be proposed for the ISR again, because their registrations have changed.

        If the controller rejects a broker as ineligible, `LeaderState.maybe_expand_isr` skips that broker until its
        registration changes or an ISR is committed. A new fetch from the broker can still trigger a proposal.
        """
        if self.ineligible:
            self.ineligible = self.ineligible.difference(brokers)
        if self.proposal is not None:
            self.changed_brokers = self.changed_brokers.union(brokers)

    def propose(self, proposal: IsrProposal) -> None:
        """Set the pending proposal and add its members to the maximal ISR."""
        assert self.proposal is None, "an ISR change is already pending"
        assert self.maximal == self.committed, "the maximal ISR has members of an earlier proposal"
        self.proposal = proposal
        self.maximal = self.committed.union([member for member, _ in proposal.isr])

    def is_current(self, proposal: IsrProposal) -> bool:
        """Return whether `proposal` is the pending one. Responses to any other proposal are stale."""
        return self.proposal is proposal

    def handle_error(self, error: ErrorCode) -> ProposalOutcome:
        """Apply an error to the pending proposal and return the outcome."""
        assert self.proposal is not None, "no ISR change is pending"
        if error in NOT_APPLIED_ERRORS:
            ineligible = self.ineligible | (self.maximal - self.committed - self.changed_brokers)
            self.commit(self.committed)
            self.ineligible = ineligible
            return ProposalOutcome.ROLLED_BACK
        return ProposalOutcome.WAITING if error in WAIT_FOR_METADATA else ProposalOutcome.RETRY

    def __repr__(self) -> str:
        proposed = "" if self.proposal is None else f" → {sorted(member for member, _ in self.proposal.isr)}"
        return f"Isr({sorted(self.committed)}{proposed})"
