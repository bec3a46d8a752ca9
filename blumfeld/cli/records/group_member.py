"""The group member behind `consume --group` and `kafka-console-consumer --group`, whose output can block.

A blocked member keeps its partitions until the group rebalances. Its write then ends after a whole record, so that the
command can commit and poll. A member that cannot finish its record leaves after `MAX_POLL_INTERVAL_S`.
"""

from __future__ import annotations

import asyncio
import os
import sys
from collections.abc import Collection
from typing import TYPE_CHECKING, Any, Final

from blumfeld.client.consumer.consumer import EARLIEST
from blumfeld.client.consumer.group_consumer import MAX_POLL_INTERVAL_S, MAX_RECORDS, POLL_S, GroupConsumer
from blumfeld.client.errors import NoBroker, NodeConnectionError, Rebalanced, RequestFailed
from blumfeld.env.printable import warn

if TYPE_CHECKING:
    from collections.abc import Mapping

    from blumfeld.cli.records.record_writer import RecordWriter
    from blumfeld.client.admin.gaps import Failure
    from blumfeld.client.admin.topology import TopicPartition
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.client.consumer.consumer import Consumed
    from blumfeld.client.consumer.membership import Partition

RETRY_S: Final = 0.5
_STUCK: Final = (
    f"the reader of the output left a record unfinished for {MAX_POLL_INTERVAL_S:.0f} s, so the group has rebalanced "
    "without this member"
)


class PrintingMember(GroupConsumer):
    """A consumer whose records go to `writer`. It warns if the group may repeat some of them."""

    def __init__(
        self, cluster: ClusterClient, group: str, topics: Collection[str], writer: RecordWriter, **options: Any
    ) -> None:
        super().__init__(
            cluster,
            group,
            topics,
            max_poll_interval_s=None,
            on_poll_needed=writer.give_way,
            on_poll_timeout=self._on_stuck,
            **options,
        )
        self._writer = writer
        self._written_at_commit = 0
        self._was_stuck = False
        self._has_warned = False
        """Whether a warning has been printed since the last commit."""

    async def poll(self, timeout_s: float = POLL_S, max_records: int = MAX_RECORDS) -> list[Consumed]:
        if self._was_stuck:
            self._was_stuck = False
            self.warn_of_repeats(_STUCK)
        return await super().poll(timeout_s=timeout_s, max_records=max_records)

    async def commit_written(self, *, outlasts_outage: bool) -> bool:
        """Commit the positions, and return False if the group has rebalanced without this member."""
        while True:
            try:
                await self.commit()
            except Rebalanced:
                if self._writer.written != self._written_at_commit:
                    self.warn_of_repeats(_STUCK if self._was_stuck else "it has rebalanced without this member")
                return False
            except (RequestFailed, NoBroker, NodeConnectionError) as error:
                if not (outlasts_outage and self._cluster.retry_timeout_s(error)):
                    raise
                await asyncio.sleep(RETRY_S)
            else:
                self._written_at_commit, self._has_warned = self._writer.written, False
                return True

    def warn_of_repeats(self, cause: str) -> None:
        """Warn that the records since the last commit may be printed again, unless that has been said."""
        if not self._has_warned:
            self._has_warned = True
            warn(f"group {self._group_id} may receive the last printed records again: {cause}.")

    def _on_stuck(self) -> None:
        self._was_stuck = True
        if not _shares_output_with_errors():  # the warning would block, and then appear inside the record
            self.warn_of_repeats(_STUCK)


def _shares_output_with_errors() -> bool:
    try:
        return os.path.sameopenfile(sys.stdout.fileno(), sys.stderr.fileno())
    except (OSError, AttributeError):  # a stream is closed or has no descriptor
        return False


class SkippingMember(PrintingMember):
    """A member that starts in the available partitions without waiting for the others, as Kafka's consumer does."""

    async def _reset_offsets(self, partitions: Collection[Partition]) -> dict[Partition, int]:
        from blumfeld.client.admin.gaps import Gaps
        from blumfeld.client.admin.partition_offsets import offsets_of_leader

        gaps = Gaps(self._cluster, retry_s=0)

        async def ask(leader: int, led: list[TopicPartition]) -> Mapping[TopicPartition, int | Failure]:
            time = self._reset or EARLIEST
            return await offsets_of_leader(gaps.cluster, leader, led, time, read_committed=self._reads_committed)

        found = await gaps.from_leaders("the offset", partitions, ask)
        offsets = {(topic, index): offset for (topic, index), offset in found.items() if offset is not None}
        if partitions and not offsets:
            await asyncio.sleep(RETRY_S)
        return offsets
