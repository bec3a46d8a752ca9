"""Checks for the consumer group conditions that tests wait for.

Each function checks its condition once. The caller repeats the check until the condition holds or a timeout expires.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from blumfeld.client.consumer.consumer import EARLIEST, LATEST, Consumer
from blumfeld.client.consumer.tail import last_records
from blumfeld.client.errors import RequestFailed
from blumfeld.client.groups import Groups
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from collections.abc import Mapping

    from blumfeld.client.cluster import ClusterClient


class Observation(NamedTuple):
    """The result of checking a condition that a test waits for.

    `observed` describes the observed state, for the error message if the wait times out.
    """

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
    observed = (
        f"the group is {description.state} with {len(description.assigned)} member(s), {count} with an assignment"
    )
    return Observation(description.state == "Stable" and count >= members, observed)


async def consumed(cluster: ClusterClient, group: str, topic: str, ends: Mapping[int, int]) -> Observation:
    """Check whether the group has consumed a topic up to the given end offsets.

    The check uses the group's committed offsets. Trailing transaction markers and aborted records need not be consumed.
    """
    committed = {p: offset for (name, p), offset in (await Groups(cluster).committed(group)).items() if name == topic}
    observed = f"the group has committed {committed or 'nothing'}"
    for partition, end in ends.items():
        if not await is_past_last_record(cluster, topic, partition, committed.get(partition, 0), end):
            return Observation(False, observed)
    return Observation(True, observed)


async def is_past_last_record(cluster: ClusterClient, topic: str, partition: int, position: int, end: int) -> bool:
    """Return whether only transaction markers and aborted records lie between `position` and `end`.

    Comparing the two offsets is not enough: in a transactional topic, a marker follows the last record, so a consumer's
    committed offset can stay below the end offset. The result is False if the range includes an open transaction, or
    records that have been deleted.
    """
    if position >= end:
        return True
    consumer = Consumer(cluster, read_committed=True)
    if (await consumer.offsets(topic, [partition], LATEST))[partition] < end:
        return False
    if (await consumer.offsets(topic, [partition], EARLIEST))[partition] > position:
        return False
    return not await last_records(cluster, topic, partition, 1, start=position, end=end)
