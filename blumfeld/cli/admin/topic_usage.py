"""The record counts and sizes that `blumfeld topics` and `blumfeld describe` show on a terminal."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

from blumfeld.client.admin.backlog import TIMEOUT_MS
from blumfeld.client.admin.bulk_queries import list_offsets, sizes
from blumfeld.client.admin.topology import by_leader
from blumfeld.client.consumer.consumer import EARLIEST, LATEST
from blumfeld.client.errors import ClientError, NodeConnectionError
from blumfeld.console import texts

if TYPE_CHECKING:
    from blumfeld.client.admin.gaps import Gaps
    from blumfeld.protocol.messages.metadata import MetadataResponse


class TopicUsage:
    """The offsets and sizes that the leaders report for partitions."""

    def __init__(self) -> None:
        self._starts, self._ends, self._sizes = (dict[tuple[str, int], int]() for _ in range(3))

    async def read(self, gaps: Gaps, topics: Sequence[MetadataResponse.Topic]) -> TopicUsage:
        """Ask each leader once about the partitions of `topics`. A leader that fails leaves its values unknown."""
        cluster, led = gaps.cluster.with_timeouts(0, TIMEOUT_MS), by_leader(topics)

        async def ask(leader: int) -> None:
            partitions = list(led[leader].items())
            with suppress(ClientError, NodeConnectionError):
                for values, query in (
                    (self._starts, list_offsets(cluster, leader, partitions, EARLIEST)),
                    (self._ends, list_offsets(cluster, leader, partitions, LATEST)),
                    (self._sizes, sizes(cluster, leader, partitions)),  # last, because it needs a cluster permission
                ):
                    values.update({(name, index): number async for name, index, number in query})

        await asyncio.gather(*(ask(leader) for leader in led))
        leaders = {(t.name or "", each.partition_index): each.leader_id for t in topics for each in t.partitions}
        gaps.note_unanswered("the offsets", {key: node for key, node in leaders.items() if key not in self._ends})
        return self

    def cells(self, topic: str, indexes: Sequence[int]) -> tuple[int | str, str]:
        """Return the total record count and size of partitions. A total is unknown if one of its parts is."""
        start, end, size = (
            sum(values[topic, index] for index in indexes) if all((topic, i) in values for i in indexes) else None
            for values in (self._starts, self._ends, self._sizes)
        )
        return "unknown" if start is None or end is None else end - start, "unknown" if size is None else texts.size(
            size
        )
