"""The group conditions that tests wait for. Each function checks once; the caller retries until its timeout."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from blumfeld.client.errors import RequestFailed
from blumfeld.client.groups import Groups
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from collections.abc import Mapping

    from blumfeld.client.cluster import ClusterClient


class Seen(NamedTuple):
    """Whether a condition is met, and a description of the observed state for the timeout message."""

    is_so: bool
    instead: str


async def assigned(cluster: ClusterClient, group: str, members: int) -> Seen:
    """Check whether the group is Stable and at least `members` members have an assignment."""
    try:
        found = await Groups(cluster).members(group)
    except RequestFailed as error:
        if error.code == ErrorCode.GROUP_ID_NOT_FOUND:
            return Seen(False, "the group does not exist")
        raise
    count = sum(found.assigned.values())
    words = f"the group is {found.state} with {len(found.assigned)} member(s), {count} assigned"
    return Seen(found.state == "Stable" and count >= members, words)


async def consumed(cluster: ClusterClient, group: str, topic: str, ends: Mapping[int, int]) -> Seen:
    """Check whether the group has committed at least the given end offsets of a topic."""
    committed = {p: at for (name, p), at in (await Groups(cluster).committed(group)).items() if name == topic}
    return Seen(
        all(committed.get(p, 0) >= end for p, end in ends.items()), f"the group has committed {committed or 'nothing'}"
    )
