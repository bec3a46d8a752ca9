"""The client-side partition assignors that the leader of a classic group runs.

The assignors are pure functions. Each one assigns a partition only to a member that subscribes to its topic.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from itertools import cycle
from typing import Final, NamedTuple

from blumfeld.client.consumer.membership import Partition

Assignment = dict[str, list[Partition]]
"""The assigned partitions by member ID."""


class Subscription(NamedTuple):
    """The subscription that a member sent in its JoinGroup request."""

    topics: Collection[str]
    owned: Collection[Partition] = ()
    generation: int = -1
    """The generation in which the member received its owned partitions."""
    instance_id: str | None = None


Members = Mapping[str, Subscription]
Counts = Mapping[str, int]
"""The partition count of each existing topic."""


class Assignor(NamedTuple):
    """An assignment strategy. With a cooperative one, members keep their partitions during a rebalance (KIP-429)."""

    name: str
    assign: Callable[[Members, Counts], Assignment]
    is_cooperative: bool = False


def _in_order(members: Members) -> list[str]:
    """Sort the member IDs: static members first by instance ID, then the others by member ID."""
    return sorted(members, key=lambda m: (members[m].instance_id is None, members[m].instance_id or m))


def _by_topic(members: Members, counts: Counts) -> dict[str, list[str]]:
    """Return the subscribers of each existing topic."""
    ordered = _in_order(members)
    topics = sorted({topic for member in members.values() for topic in member.topics} & counts.keys())
    return {topic: [m for m in ordered if topic in members[m].topics] for topic in topics}


def assign_ranges(members: Members, counts: Counts) -> Assignment:
    """Assign each member a contiguous range of each topic. The first members get any remaining partitions."""
    result: Assignment = {member: [] for member in members}
    for topic, subscribers in _by_topic(members, counts).items():
        each, more = divmod(counts[topic], len(subscribers))
        first = 0
        for position, member in enumerate(subscribers):
            after = first + each + (position < more)
            result[member] += [(topic, partition) for partition in range(first, after)]
            first = after
    return result


def assign_in_turn(members: Members, counts: Counts) -> Assignment:
    """Assign all partitions round-robin, skipping members that do not subscribe to the topic."""
    result: Assignment = {member: [] for member in members}
    turns = cycle(_in_order(members))
    for topic, subscribers in _by_topic(members, counts).items():
        for partition in range(counts[topic]):
            member = next(member for member in turns if member in subscribers)
            result[member].append((topic, partition))
    return result


def assign_stickily(members: Members, counts: Counts) -> Assignment:
    """Assign partitions as evenly as the subscriptions allow, keeping current owners where possible."""
    subscribers = _by_topic(members, counts)
    result: Assignment = {member: [] for member in members}
    owners = _owners(members, counts)
    free = []
    for topic, able in subscribers.items():
        for partition in range(counts[topic]):
            owner = owners.get((topic, partition))
            if owner is None:
                free.append((topic, partition))
            else:
                result[owner].append((topic, partition))
        able.sort(key=list(result).index)
    for place in sorted(free, key=lambda place: (len(subscribers[place[0]]), place)):
        result[min(subscribers[place[0]], key=lambda member: len(result[member]))].append(place)
    _balance(result, subscribers)
    return {member: sorted(places) for member, places in result.items()}


def _owners(members: Members, counts: Counts) -> dict[Partition, str]:
    """Return the owner of each partition. The latest generation wins; a tie leaves the partition without an owner."""
    claims: dict[Partition, list[tuple[int, str]]] = {}
    for member, subscription in members.items():
        for topic, partition in subscription.owned:
            if topic in subscription.topics and partition < counts.get(topic, 0):
                claims.setdefault((topic, partition), []).append((subscription.generation, member))
    owners = {}
    for place, claimed in claims.items():
        latest = max(generation for generation, _ in claimed)
        believed = [member for generation, member in claimed if generation == latest]
        if len(believed) == 1:
            owners[place] = believed[0]
    return owners


def _balance(result: Assignment, subscribers: Mapping[str, Sequence[str]]) -> None:
    """Move partitions to subscribers that have at least two fewer partitions, until no such move remains."""
    moved = True
    while moved:
        moved = False
        for giver in sorted(result, key=lambda member: -len(result[member])):
            for place in sorted(result[giver], reverse=True):
                taker = min(subscribers[place[0]], key=lambda member: len(result[member]))
                if len(result[giver]) - len(result[taker]) >= 2:
                    result[giver].remove(place)
                    result[taker].append(place)
                    moved = True


def assign_cooperatively(members: Members, counts: Counts) -> Assignment:
    """Assign like `assign_sticky`, but leave a moving partition unassigned until its owner has revoked it."""
    holders: dict[Partition, set[str]] = {}
    for member, subscription in members.items():
        for place in subscription.owned:
            holders.setdefault(place, set()).add(member)
    return {
        member: [place for place in places if member in holders.get(place, (member,))]
        for member, places in assign_stickily(members, counts).items()
    }


RANGE: Final = Assignor("range", assign_ranges)
ROUND_ROBIN: Final = Assignor("roundrobin", assign_in_turn)
COOPERATIVE_STICKY: Final = Assignor("cooperative-sticky", assign_cooperatively, is_cooperative=True)
ASSIGNORS: Final = {assignor.name: assignor for assignor in (RANGE, ROUND_ROBIN, COOPERATIVE_STICKY)}
