"""A member of a classic group: what it says, what it is told, and what follows from an error. Pure.

A group rebalances eagerly, where members give everything back before they join, or cooperatively, where they keep what
they have and give back only what the new assignment takes away (KIP-429). It does the latter where all of a member's
assignors can.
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
    """What a member does about an error."""

    WAIT = auto()
    """Ask again after a pause."""
    LOOK_UP = auto()
    """The same, and whoever coordinates now."""
    JOIN = auto()
    """Join the generation that begins."""
    JOIN_AGAIN = auto()
    """Join with nothing but the member id: what was owned may be another's."""
    JOIN_ANEW = auto()
    """Join as a new member."""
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
    """What to do about an error in the answer to any of a member's requests."""
    return _REACTIONS.get(code, Reaction.WAIT if code.retriable else Reaction.GIVE_UP)


def after(reaction: Reaction, member: Member) -> Member:
    """Who the member is then."""
    if reaction is Reaction.JOIN_ANEW:
        return Member(instance_id=member.instance_id)
    return member._replace(generation=-1) if reaction is Reaction.JOIN_AGAIN else member


class Change(NamedTuple):
    """How what a member reads becomes what it is to read."""

    revoked: frozenset[Partition]
    added: frozenset[Partition]


def before_joining(
    owned: frozenset[Partition], topics: Collection[str], *, is_cooperative: bool
) -> frozenset[Partition]:
    """What a member gives back before it joins."""
    return frozenset(place for place in owned if not is_cooperative or place[0] not in topics)


def change(owned: frozenset[Partition], assigned: Collection[Partition]) -> Change:
    """What an assignment takes away and brings. Who gives something back joins again, so that another may have it."""
    return Change(owned - set(assigned), frozenset(assigned) - owned)


def subscription_of(topics: Collection[str], owned: Collection[Partition], generation: int) -> bytes:
    """What a member tells the leader. `generation`: the one in which it was given what it owns."""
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
    """What the members have told the leader, by member id."""
    found = {}
    for member in members:
        said = decode_versioned(ConsumerProtocolSubscription, _known(member.metadata))
        owned = [(entry.topic, partition) for entry in said.owned_partitions for partition in entry.partitions]
        found[member.member_id] = Subscription(said.topics, owned, said.generation_id, member.group_instance_id)
    return found


def encoded(assignment: Assignment) -> dict[str, bytes]:
    """What the leader gives to each member."""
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
    """What a member is given; nothing where the leader did not know it."""
    if not data:
        return frozenset()
    given = decode_versioned(ConsumerProtocolAssignment, _known(data))
    return frozenset((entry.topic, partition) for entry in given.assigned_partitions for partition in entry.partitions)


def _known(data: bytes) -> bytes:
    """A newer version is read as the newest that we know."""
    version = int.from_bytes(data[:2], "big", signed=True)
    return data if version <= VERSION else VERSION.to_bytes(2, "big") + bytes(data[2:])


def _grouped(places: Collection[Partition]) -> dict[str, list[int]]:
    grouped: dict[str, list[int]] = {}
    for topic, partition in sorted(places):
        grouped.setdefault(topic, []).append(partition)
    return grouped
