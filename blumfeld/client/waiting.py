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


class Progress:
    """The checks of one wait for a group's progress in a topic.

    A check remembers the last record that it finds in a partition, and does not fetch it again while the group's offset
    is not past it. Compaction can remove that record, so call `forget` before the last check.

    `first_offsets` holds the offset in each partition below which records need not be consumed.
    """

    def __init__(self, cluster: ClusterClient, topic: str, first_offsets: Mapping[int, int] | None = None) -> None:
        self._cluster = cluster
        self._first_offsets = first_offsets or {}
        self._topic = topic
        self._last_offsets: dict[int, int] = {}
        self.committed: dict[int, int] = {}
        """The group's offsets by partition at the last call of `consumed`."""

    def forget(self) -> None:
        """Make the next check read the topic again."""
        self._last_offsets.clear()

    async def consumed(self, group: str, ends: Mapping[int, int]) -> Observation:
        """Check whether the group has consumed the topic up to the given end offsets.

        The check uses the committed offsets. Trailing transaction markers and aborted records need not be consumed.
        """
        offsets = await Groups(self._cluster).committed(group)
        committed = {partition: offset for (name, partition), offset in offsets.items() if name == self._topic}
        self.committed = committed
        observed = f"the group has committed {committed or 'nothing'}"
        for partition, end in ends.items():
            if not await self.is_past_last_record(partition, committed.get(partition, 0), end):
                return Observation(False, observed)
        return Observation(True, observed)

    async def is_past_last_record(self, partition: int, position: int, end: int) -> bool:
        """Return whether only transaction markers and aborted records lie between `position` and `end`.

        Comparing the two offsets is not enough: in a transactional topic, a marker follows the last record, so a
        consumer's committed offset can stay below the end offset. The result is False if the range includes an open
        transaction, or records that have been deleted.
        """
        position = max(position, self._first_offsets.get(partition, 0))
        if position >= end:
            return True
        consumer = Consumer(self._cluster, read_committed=True)
        if (await consumer.offsets(self._topic, [partition], LATEST))[partition] < end:
            return False
        if position <= self._last_offsets.get(partition, -1):
            return False
        if (await consumer.offsets(self._topic, [partition], EARLIEST))[partition] > position:
            return False
        if found := await last_records(self._cluster, self._topic, partition, 1, start=position, end=end):
            self._last_offsets[partition] = found[0].offset
        return not found
