"""The state of a classic group: members, protocol votes and generations.

Requests are handled in `join`, `sync` and `rebalance`. Adding, updating and removing a member take O(1) time in the
number of members. Selecting a protocol and replaying a record take linear time.

Invariants:
- While the group is Empty or Stable, `generation`, `protocol_*`, `leader`, `state_timestamp_ms` and the assignments
  match the group's last record. In other states they belong to a rebalance that is not yet persisted.
- `static_members` maps instance IDs to member IDs. `awaiting_join` counts members with a pending JoinGroup request.
- `pending_joins` holds member IDs that were issued but not yet used to join (KIP-394); these are not members. Every ID
  in `pending_syncs` is a member.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING

from blumfeld.coordinator.group.member import Member, MemberProtocol, rebalance_timeout_of
from blumfeld.coordinator.group.state import GroupState
from blumfeld.coordinator.group.subscription import CONSUMER_PROTOCOL_TYPE, subscribed_topics
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from blumfeld.coordinator.runtime.decision import Ticket
    from blumfeld.protocol.messages.offsets_log import GroupMetadataValue

_PREVIOUS_STATES = {
    GroupState.PREPARING_REBALANCE: {GroupState.STABLE, GroupState.COMPLETING_REBALANCE, GroupState.EMPTY},
    GroupState.COMPLETING_REBALANCE: {GroupState.PREPARING_REBALANCE},
}


class ClassicGroup:
    """A group that uses the classic protocol. A new group is Empty."""

    __slots__ = (
        "_support",
        "_topics",
        "_topics_are_read",
        "awaiting_join",
        "generation",
        "group_id",
        "initial_delay_deadline_ms",
        "leader",
        "members",
        "metadata_bytes",
        "pending_joins",
        "pending_syncs",
        "previous_state",
        "protocol_name",
        "protocol_type",
        "state",
        "state_timestamp_ms",
        "static_members",
    )

    def __init__(self, group_id: str) -> None:
        self.group_id = group_id
        self.state = GroupState.EMPTY
        self.previous_state = GroupState.EMPTY
        self.state_timestamp_ms = -1
        self.generation = 0
        self.protocol_type: str | None = None
        self.protocol_name: str | None = None
        self.leader: str | None = None
        self.members: dict[str, Member] = {}
        self.static_members: dict[str, str] = {}
        self.pending_joins: dict[str, None] = {}
        self.pending_syncs: dict[str, None] = {}
        self.awaiting_join = 0
        self.metadata_bytes = 0
        """An upper bound on the size of the members' subscriptions in the group metadata record, in bytes."""
        self.initial_delay_deadline_ms: int | None = None
        """The latest time at which the initial rebalance delay ends, even if members keep joining.

        The value is None if the group is not in that delay.
        """
        self._support: dict[str, int] = {}
        self._topics: frozenset[str] | None = None
        self._topics_are_read = False

    # --- Replay ---

    def replay(self, value: GroupMetadataValue) -> list[Member]:
        """Apply a group metadata record and return the members that it removes.

        The group becomes Stable, or Empty if the record has no members. Members that stay in the group keep their
        pending requests. If a member's subscription is unchanged, the member also keeps its full list of protocols,
        although the record stores only the selected protocol.
        """
        protocol = value.protocol
        before, self.members = self.members, {}
        are_the_same = True
        for stored in value.members:
            member = before.pop(stored.member_id, None)
            if member is None or member.metadata(protocol) != stored.subscription:
                member = _with_tickets(Member.from_record(stored, protocol), member)
                are_the_same = False
            member.session_timeout_ms = stored.session_timeout
            member.rebalance_timeout_ms = rebalance_timeout_of(stored)
            member.assignment = stored.assignment
            self.members[member.member_id] = member
        self.protocol_type = value.protocol_type or None
        self.protocol_name = protocol
        self.generation = value.generation
        self.leader = value.leader
        self.state_timestamp_ms = value.current_state_timestamp
        self.previous_state = self.state
        self.state = GroupState.STABLE if self.members else GroupState.EMPTY
        self.initial_delay_deadline_ms = None
        self._topics_are_read = False
        if before or not are_the_same:
            self._recount()
        return list(before.values())

    def _recount(self) -> None:
        members = self.members.values()
        self.static_members = {m.instance_id: m.member_id for m in members if m.instance_id is not None}
        self.awaiting_join = sum(m.join_ticket is not None for m in members)
        self.pending_syncs = {member_id: None for member_id in self.pending_syncs if member_id in self.members}
        self._support = {}
        self.metadata_bytes = 0
        for member in members:
            self._count_protocols(member.protocols, 1)

    # --- Membership ---

    def add(self, member: Member, ticket: Ticket | None) -> None:
        """Add a member. The first member becomes the leader."""
        assert member.member_id not in self.members
        if not self.members:
            self.leader = member.member_id
        if member.instance_id is not None:
            assert member.instance_id not in self.static_members
            self.static_members[member.instance_id] = member.member_id
        self.members[member.member_id] = member
        self._count_protocols(member.protocols, 1)
        self.await_join(member, ticket)
        self.pending_joins.pop(member.member_id, None)

    def remove(self, member_id: str) -> Member | None:
        """Remove a member or a pending member. If the leader is removed, another member becomes the leader."""
        self.pending_joins.pop(member_id, None)
        self.pending_syncs.pop(member_id, None)
        member = self.members.pop(member_id, None)
        if member is None:
            return None
        self._count_protocols(member.protocols, -1)
        self.awaiting_join -= member.join_ticket is not None
        if member.instance_id is not None:
            self.static_members.pop(member.instance_id, None)
        if self.leader == member_id:
            self.leader = next(iter(self.members), None)
        return member

    def update(
        self,
        member: Member,
        protocols: tuple[MemberProtocol, ...],
        *,
        rebalance_timeout_ms: int,
        session_timeout_ms: int,
    ) -> None:
        """Update the protocols and timeouts of a member that rejoins."""
        self._count_protocols(member.protocols, -1)
        member.protocols = protocols
        self._count_protocols(protocols, 1)
        member.rebalance_timeout_ms = rebalance_timeout_ms
        member.session_timeout_ms = session_timeout_ms
        member.stored = None

    def rename_static(self, old_member_id: str, new_member_id: str) -> Member:
        """Give a restarted static member its new member ID."""
        member = self.remove_for_rename(old_member_id)
        member.member_id = new_member_id
        member.stored = None
        self.members[new_member_id] = member
        assert member.instance_id is not None
        self.static_members[member.instance_id] = new_member_id
        if self.leader == old_member_id:
            self.leader = new_member_id
        return member

    def remove_for_rename(self, member_id: str) -> Member:
        member = self.members.pop(member_id)
        self.pending_syncs.pop(member_id, None)
        self.awaiting_join -= member.join_ticket is not None
        member.join_ticket = member.sync_ticket = None
        member.is_new = False
        return member

    def static_member(self, instance_id: str | None) -> str | None:
        """Return the member ID of a static member, or None if the instance ID is unknown."""
        return None if instance_id is None else self.static_members.get(instance_id)

    def await_join(self, member: Member, ticket: Ticket | None) -> None:
        """Store the handle of the member's pending JoinGroup request, or clear it if `ticket` is None."""
        self.awaiting_join += (ticket is not None) - (member.join_ticket is not None)
        member.join_ticket = ticket

    def validate_member(self, member_id: str, instance_id: str | None) -> ErrorCode:
        """Validate the member ID and instance ID of a request and return an error code or NONE."""
        if instance_id is not None:
            current_id = self.static_members.get(instance_id)
            if current_id is None:
                return ErrorCode.UNKNOWN_MEMBER_ID
            if current_id != member_id:
                return ErrorCode.FENCED_INSTANCE_ID
        return ErrorCode.NONE if member_id in self.members else ErrorCode.UNKNOWN_MEMBER_ID

    @property
    def has_all_joined(self) -> bool:
        """Whether every member has sent its JoinGroup request for this rebalance, and no new member is pending.

        A new member is pending if it has received its member ID (KIP-394) but has not joined with that ID yet.
        """
        return self.awaiting_join == len(self.members) and not self.pending_joins

    @property
    def rebalance_timeout_ms(self) -> int:
        """The longest rebalance timeout of any member."""
        return max((member.rebalance_timeout_ms for member in self.members.values()), default=0)

    # --- Generations ---

    def transition_to(self, state: GroupState, now_ms: int) -> None:
        """Transition to PreparingRebalance or CompletingRebalance."""
        assert self.state in _PREVIOUS_STATES[state], f"{self.group_id!r}: {self.state} → {state}"
        self.previous_state = self.state
        self.state = state
        self.state_timestamp_ms = now_ms

    def next_generation(self, now_ms: int) -> None:
        """Start the next generation after the join phase and select its protocol."""
        self.generation += 1
        self.protocol_name = self.select_protocol()
        self._topics_are_read = False
        self.pending_syncs = dict.fromkeys(self.members)
        self.transition_to(GroupState.COMPLETING_REBALANCE, now_ms)

    def elect_leader(self) -> bool:
        """Ensure that the leader is a member that has rejoined. Return False if no member has rejoined."""
        if self.leader is not None and self.members[self.leader].join_ticket is not None:
            return True
        for member in self.members.values():
            if member.join_ticket is not None:
                self.leader = member.member_id
                return True
        return False

    def supports(self, protocol_type: str, names: Iterable[str]) -> bool:
        """Return whether a member with this protocol type and these protocols is compatible with the group."""
        if self.state is GroupState.EMPTY:
            return bool(protocol_type) and any(True for _ in names)
        count = len(self.members)
        return self.protocol_type == protocol_type and any(self._support.get(name, 0) == count for name in names)

    def select_protocol(self, overrides: Mapping[str, tuple[MemberProtocol, ...]] | None = None) -> str:
        """Return the protocol with the most votes among those that all members support.

        Args:
            overrides: Protocols by member ID, to use instead of the members' current protocols.
        """
        changed = overrides or {}
        support = dict(self._support)
        for member_id, protocols in changed.items():
            _count(support, self.members[member_id].protocols, -1)
            _count(support, protocols, 1)
        candidates = {name for name, count in support.items() if count == len(self.members)}
        votes: dict[str, int] = {}
        for member in self.members.values():
            vote = _vote(changed.get(member.member_id, member.protocols), candidates)
            assert vote is not None, "the members have no common protocol"
            votes[vote] = votes.get(vote, 0) + 1
        return max(votes, key=lambda name: votes[name])

    def _count_protocols(self, protocols: Sequence[MemberProtocol], change: int) -> None:
        _count(self._support, protocols, change)
        self.metadata_bytes += change * max_metadata_bytes(protocols)
        self._topics_are_read = False

    # --- Subscriptions ---

    @property
    def is_consumer_group(self) -> bool:
        """Whether the protocol type is "consumer", so that the subscriptions can be decoded."""
        return self.protocol_type == CONSUMER_PROTOCOL_TYPE

    def subscribed_topics(self) -> frozenset[str] | None:
        """Return all topics that the members subscribe to, or None if the subscriptions cannot be decoded."""
        if not self._topics_are_read:
            self._topics = self._read_subscriptions() if self.is_consumer_group else None
            self._topics_are_read = True
        return self._topics

    def is_subscribed_to(self, topic: str) -> bool:
        """Return whether the group subscribes to a topic.

        If a consumer's subscription cannot be decoded, every topic counts as subscribed.
        """
        topics = self.subscribed_topics()
        return self.is_consumer_group if topics is None else topic in topics

    def _read_subscriptions(self) -> frozenset[str] | None:
        if self.members and self.protocol_name is None:
            return None
        topics: set[str] = set()
        for member in self.members.values():
            metadata = member.metadata(self.protocol_name)
            if metadata is None:
                continue
            member_topics = subscribed_topics(metadata)
            if member_topics is None:
                return None
            topics |= member_topics
        return frozenset(topics)


def max_metadata_bytes(protocols: Iterable[MemberProtocol]) -> int:
    """Return the size in bytes of the largest protocol metadata that a group member sent in JoinGroup.

    A member sends metadata for each protocol that it supports. The group metadata record stores only the metadata of
    the selected protocol, as the member's subscription. The result is therefore an upper bound on that subscription's
    size.
    """
    return max((len(metadata) for _, metadata in protocols), default=0)


def _count(support: dict[str, int], protocols: Iterable[MemberProtocol], change: int) -> None:
    for name, _ in protocols:
        support[name] = support.get(name, 0) + change
        if not support[name]:
            del support[name]


def _vote(protocols: Iterable[MemberProtocol], candidates: Collection[str]) -> str | None:
    for name, _ in protocols:
        if name in candidates:
            return name
    return None


def _with_tickets(member: Member, existing: Member | None) -> Member:
    if existing is not None:
        member.join_ticket, member.sync_ticket = existing.join_ticket, existing.sync_ticket
        member.is_new = existing.is_new
        member.connection_id = existing.connection_id
    return member
