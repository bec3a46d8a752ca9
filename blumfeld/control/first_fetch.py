"""Decide whether the members of a stable group fetch all their partitions, and so know their start offsets.

A fetch names no group, only a client ID. If several groups share a client ID and a topic, each partition therefore
needs as many fetching connections as there are such groups.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Final, TypeAlias

from blumfeld.client.groups import Groups

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.control.client_activity import Connection

Partition: TypeAlias = tuple[str, int]

FIRST_FETCH_S: Final = 1.0
"""The longest wait. It never fails, because a consumer in the waiting thread cannot fetch meanwhile."""


async def expected_fetchers(
    client: ClusterClient, group: str, members: Mapping[str, Sequence[str]], leader: int | None = None
) -> Counter[Partition]:
    """Count the groups that read each of a group's partitions, among it and the groups with the same client IDs.

    `members` has the client ID of each member by group. With `leader`, only that broker's partitions count.
    """
    groups, client_ids = Groups(client), set(members[group])
    lookalikes = [other for other in members if other != group and not client_ids.isdisjoint(members[other])]
    topics = (await groups.members(group)).topics
    others = [(await groups.members(other)).topics for other in lookalikes]
    return Counter(
        {
            (topic.name, partition.partition_index): 1 + sum(topic.name in read for read in others)
            for topic in (await client.metadata(topics)).topics
            for partition in topic.partitions
            if topic.name is not None and (leader is None or partition.leader_id == leader)
        }
    )


def condition(
    client_ids: Sequence[str], expected: Counter[Partition], get_connections: Callable[[], list[Connection] | None]
) -> Callable[[], bool]:
    """Return a function to poll, which is true once the members have fetched or if their connections are unknown."""
    seen: set[tuple[str, Partition]] = set()
    # A member's waiting fetch from before a rebalance still covers the partitions that another member has now.
    earlier = get_connections() if len(client_ids) > 1 else None
    outdated = {(each.id, each.fetches) for each in earlier or ()}

    def has_fetched() -> bool:
        connections = get_connections()
        for each in connections or ():
            if each.client_id in client_ids and (each.id, each.fetches) not in outdated:
                seen.update((each.id, partition) for partition in each.current.intersection(expected))
        return connections is None or Counter(partition for _, partition in seen) >= expected

    return has_fetched
