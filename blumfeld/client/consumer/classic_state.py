"""Pure helpers for a classic group member: error handling, and subscription and assignment encoding.

In an eager rebalance, a member revokes all partitions before it joins. In a cooperative rebalance (KIP-429), it revokes
only the partitions that the new assignment removes. A member is cooperative if all its assignors are.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from enum import Enum, auto
from typing import Final, NamedTuple

from blumfeld.client.consumer.assignors import Assignment, Subscription
from blumfeld.client.consumer.membership import Member, Partition
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.consumer_protocol import ConsumerProtocolAssignment, ConsumerProtocolSubscription
from blumfeld.protocol.messages.coordinator_log import decode_versioned, encode_versioned
from blumfeld.protocol.messages.join_group import JoinGroupResponse

VERSION: Final = 3


class Reaction(Enum):
    """The action that a member takes after an error."""

    WAIT = auto()
    """Retry after a backoff."""
    LOOK_UP = auto()
    """Find the coordinator again, then retry after a backoff."""
    JOIN = auto()
    """Join the rebalance that is in progress."""
    JOIN_AGAIN = auto()
    """Rejoin with the same member ID but no generation; the owned partitions are lost."""
    JOIN_ANEW = auto()
    """Rejoin as a new member."""
    GIVE_UP = auto()


_REACTIONS: Final[Mapping[ErrorCode, Reaction]] = {
    ErrorCode.COORDINATOR_NOT_AVAILABLE: Reaction.LOOK_UP,
    ErrorCode.NOT_COORDINATOR: Reaction.LOOK_UP,
    ErrorCode.REQUEST_TIMED_OUT: Reaction.LOOK_UP,
    ErrorCode.REBALANCE_IN_PROGRESS: Reaction.JOIN,
    ErrorCode.MEMBER_ID_REQUIRED: Reaction.JOIN,
    ErrorCode.ILLEGAL_GENERATION: Reaction.JOIN_AGAIN,
    ErrorCode.UNKNOWN_MEMBER_ID: Reaction.JOIN_ANEW,
}


def reaction_to(code: ErrorCode) -> Reaction:
    """Return the action to take for an error code in a response from the group coordinator."""
    return _REACTIONS.get(code, Reaction.WAIT if code.retriable else Reaction.GIVE_UP)


def after(reaction: Reaction, member: Member) -> Member:
    """Return the member's identity after the given action."""
    if reaction is Reaction.JOIN_ANEW:
        return Member(instance_id=member.instance_id)
    return member._replace(generation=-1) if reaction is Reaction.JOIN_AGAIN else member


class Change(NamedTuple):
    """The difference between a member's owned partitions and its new assignment."""

    revoked: frozenset[Partition]
    added: frozenset[Partition]


def before_joining(
    owned: frozenset[Partition], topics: Collection[str], *, is_cooperative: bool
) -> frozenset[Partition]:
    """Return the partitions that a member must revoke before it joins."""
    return frozenset(place for place in owned if not is_cooperative or place[0] not in topics)


def change(owned: frozenset[Partition], assigned: Collection[Partition]) -> Change:
    """Return the partitions that a new assignment revokes and adds."""
    return Change(owned - set(assigned), frozenset(assigned) - owned)


def subscription_of(topics: Collection[str], owned: Collection[Partition], generation: int) -> bytes:
    """Encode a member's subscription. `generation` is the one in which the member received its owned partitions."""
    by_topic = ConsumerProtocolSubscription.TopicPartition
    return encode_versioned(
        ConsumerProtocolSubscription(
            topics=sorted(topics),
            owned_partitions=[by_topic(topic=name, partitions=found) for name, found in _grouped(owned).items()],
            generation_id=generation,
        ),
        VERSION,
    )


def subscriptions_in(members: Sequence[JoinGroupResponse.Member]) -> dict[str, Subscription]:
    """Decode the subscriptions in a JoinGroup response, by member ID."""
    found = {}
    for member in members:
        said = decode_versioned(ConsumerProtocolSubscription, _known(member.metadata))
        owned = [(entry.topic, partition) for entry in said.owned_partitions for partition in entry.partitions]
        found[member.member_id] = Subscription(said.topics, owned, said.generation_id, member.group_instance_id)
    return found


def encoded(assignment: Assignment) -> dict[str, bytes]:
    """Encode each member's assignment for a SyncGroup request."""
    by_topic = ConsumerProtocolAssignment.TopicPartition
    return {
        member: encode_versioned(
            ConsumerProtocolAssignment(
                assigned_partitions=[by_topic(topic=name, partitions=found) for name, found in _grouped(places).items()]
            ),
            VERSION,
        )
        for member, places in assignment.items()
    }


def assigned_in(data: bytes) -> frozenset[Partition]:
    """Decode a member's assignment. Empty data means that no partitions are assigned."""
    if not data:
        return frozenset()
    given = decode_versioned(ConsumerProtocolAssignment, _known(data))
    return frozenset((entry.topic, partition) for entry in given.assigned_partitions for partition in entry.partitions)


def _known(data: bytes) -> bytes:
    """Lower a newer version prefix to the latest supported version, so that the data can be decoded."""
    version = int.from_bytes(data[:2], "big", signed=True)
    return data if version <= VERSION else VERSION.to_bytes(2, "big") + bytes(data[2:])


def _grouped(places: Collection[Partition]) -> dict[str, list[int]]:
    grouped: dict[str, list[int]] = {}
    for topic, partition in sorted(places):
        grouped.setdefault(topic, []).append(partition)
    return grouped
