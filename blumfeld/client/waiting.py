"""The group conditions that tests wait for. Each function checks once; the caller retries until its timeout."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from blumfeld.client.errors import RequestFailed
from blumfeld.client.groups import Groups
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from collections.abc import Mapping

    from blumfeld.client.cluster import ClusterClient


class Observation(NamedTuple):
    """Whether a condition is met, and a description of the observed state for the timeout message."""

    is_met: bool
    observed: str


async def assigned(cluster: ClusterClient, group: str, members: int) -> Observation:
    """Check whether the group is Stable and at least `members` members have an assignment."""
    try:
        description = await Groups(cluster).members(group)
    except RequestFailed as error:
        if error.code == ErrorCode.GROUP_ID_NOT_FOUND:
            return Observation(False, "the group does not exist")
        raise
    count = sum(description.assigned.values())
    observed = f"the group is {description.state} with {len(description.assigned)} member(s), {count} assigned"
    return Observation(description.state == "Stable" and count >= members, observed)


async def consumed(cluster: ClusterClient, group: str, topic: str, ends: Mapping[int, int]) -> Observation:
    """Check whether the group has committed at least the given end offsets of a topic."""
    committed = {p: offset for (name, p), offset in (await Groups(cluster).committed(group)).items() if name == topic}
    return Observation(
        all(committed.get(p, 0) >= end for p, end in ends.items()), f"the group has committed {committed or 'nothing'}"
    )
