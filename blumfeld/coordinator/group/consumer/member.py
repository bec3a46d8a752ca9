"""The immutable state of a consumer group member, which is replaced whenever one of its records is replayed.

A member that uses the classic protocol, for example during a rolling upgrade, has a `ClassicMembership`.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import IntEnum
from typing import TYPE_CHECKING, NamedTuple, TypeAlias

from blumfeld.coordinator.group.member import MemberProtocol

if TYPE_CHECKING:
    from collections.abc import Iterable

    from blumfeld.protocol.messages.offsets_log import (
        ConsumerGroupCurrentMemberAssignmentValue,
        ConsumerGroupMemberMetadataValue,
    )

Owned: TypeAlias = Mapping[bytes, Mapping[int, int]]
"""Partitions by topic ID, each with the epoch in which it was assigned to the member."""

NOTHING_OWNED: Owned = {}

JOINING_EPOCH = 0
LEAVING_EPOCH = -1
STATIC_LEAVING_EPOCH = -2
"""The member epoch that a static member sends to leave the group temporarily.

The member keeps its assignment.
"""


class MemberState(IntEnum):
    """The reconciliation state of a member, with Kafka's numeric values."""

    STABLE = 0
    UNREVOKED_PARTITIONS = 1
    """The member must revoke partitions and acknowledge the revocation."""
    UNRELEASED_PARTITIONS = 2
    """The member is waiting for partitions that other members have not yet revoked."""
    UNKNOWN = 127
    """A state that a newer release wrote."""


_STATES = {int(state): state for state in MemberState}


class ClassicMembership(NamedTuple):
    """The JoinGroup parameters of a member that uses the classic protocol."""

    session_timeout_ms: int
    protocols: tuple[MemberProtocol, ...]


class ConsumerMember(NamedTuple):
    """A consumer group member. `subscribed_topics` is sorted."""

    member_id: str
    member_epoch: int = 0
    previous_epoch: int = -1
    state: MemberState = MemberState.STABLE
    instance_id: str | None = None
    rack_id: str | None = None
    rebalance_timeout_ms: int = -1
    client_id: str = ""
    client_host: str = ""
    subscribed_topics: tuple[str, ...] = ()
    subscribed_regex: str | None = ""
    server_assignor: str | None = None
    owned: Owned = NOTHING_OWNED
    revoking: Owned = NOTHING_OWNED
    """The partitions whose revocation the member has not yet acknowledged."""
    classic: ClassicMembership | None = None

    def is_reconciled_to(self, assignment_epoch: int) -> bool:
        """Return whether the member has reached the target assignment of the given epoch."""
        return self.state is MemberState.STABLE and self.member_epoch == assignment_epoch

    def moved_to(self, epoch: int, state: MemberState, owned: Owned, revoking: Owned = NOTHING_OWNED) -> ConsumerMember:
        """Return a copy of the member with an updated reconciliation state and assignment."""
        return self._replace(
            member_epoch=epoch, previous_epoch=self.member_epoch, state=state, owned=owned, revoking=revoking
        )

    # --- Records ---

    def with_metadata(self, value: ConsumerGroupMemberMetadataValue) -> ConsumerMember:
        """Return a copy of the member with the fields of a member metadata record."""
        classic = value.classic_member_metadata
        return self._replace(
            instance_id=value.instance_id,
            rack_id=value.rack_id,
            rebalance_timeout_ms=value.rebalance_timeout_ms,
            client_id=value.client_id,
            client_host=value.client_host,
            subscribed_topics=tuple(sorted(set(value.subscribed_topic_names))),
            subscribed_regex=value.subscribed_topic_regex,
            server_assignor=value.server_assignor,
            classic=None
            if classic is None
            else ClassicMembership(
                classic.session_timeout_ms,
                tuple(MemberProtocol(protocol.name, protocol.metadata) for protocol in classic.supported_protocols),
            ),
        )

    def with_assignment(self, value: ConsumerGroupCurrentMemberAssignmentValue | None) -> ConsumerMember:
        """Return a copy of the member updated from a current assignment record.

        If `value` is None (a tombstone), the copy has no assignment.
        """
        if value is None:
            return self._replace(member_epoch=-1, previous_epoch=-1, owned={}, revoking={})
        return self._replace(
            member_epoch=value.member_epoch,
            previous_epoch=value.previous_member_epoch,
            state=_STATES.get(value.state, MemberState.UNKNOWN),
            owned=_owned(value.assigned_partitions, value.member_epoch),
            revoking=_owned(value.partitions_pending_revocation, value.member_epoch),
        )


def _owned(
    topics: Iterable[ConsumerGroupCurrentMemberAssignmentValue.TopicPartitions], member_epoch: int
) -> dict[bytes, dict[int, int]]:
    """Convert the partitions in a member's assignment record to `{topic ID: {partition: assignment epoch}}`.

    Older records do not store the epoch in which each partition was assigned, so `member_epoch` is used instead.
    """
    owned: dict[bytes, dict[int, int]] = {}
    for topic in topics:
        epochs = topic.assignment_epochs
        if epochs is None or len(epochs) != len(topic.partitions):
            epochs = [max(member_epoch, 0)] * len(topic.partitions)
        owned[topic.topic_id] = dict(zip(topic.partitions, epochs, strict=True))
    return owned
