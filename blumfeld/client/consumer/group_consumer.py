"""A consumer that reads its assigned partitions as a group member, starting at the committed offsets.

    async with GroupConsumer(cluster, "kitchen", ["orders"]) as consumer:
        while True:
            for record in await consumer.poll():
                ...
            await consumer.commit()

A separate `Membership` object implements the rebalance protocol. As in Apache Kafka's consumer, the assignment changes
only inside `poll`, so the offsets of the returned records can be committed before the next `poll`. A consumer that
stops polling leaves the group and rejoins on the next `poll`.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Collection, Coroutine, Mapping
from typing import TYPE_CHECKING, Any, Final

from blumfeld.client.consumer.consumer import EARLIEST, LATEST, Consumed, Consumer
from blumfeld.client.consumer.fetcher import Fetcher
from blumfeld.client.consumer.membership import Member, Membership, Partition
from blumfeld.client.coordinator import COORDINATOR_MOVED_ERRORS, GroupCoordinator
from blumfeld.client.errors import ClientError, Rebalanced, RequestFailed, check
from blumfeld.protocol.messages.offset_commit import OffsetCommitRequest
from blumfeld.protocol.messages.offset_fetch import OffsetFetchRequest
from blumfeld.protocol.versions import OFFSET_COMMIT_TOPIC_ID_VERSION, OFFSET_FETCH_TOPIC_ID_VERSION

if TYPE_CHECKING:
    from types import TracebackType

    from blumfeld.client.cluster import ClusterClient

LAST_VERSION_WITH_TOPIC_NAMES: Final = min(OFFSET_COMMIT_TOPIC_ID_VERSION, OFFSET_FETCH_TOPIC_ID_VERSION) - 1
"""The last version of OffsetCommit and OffsetFetch that identifies topics by name."""
POLL_S: Final = 1.0
MAX_RECORDS: Final = 500
MAX_POLL_INTERVAL_S: Final = 300.0

Listener = Callable[[Collection[Partition]], Awaitable[None]]
"""A rebalance callback, which receives a sorted list of partitions."""


class GroupConsumer:
    """A consumer that reads the partitions that its group assigns to it.

    Args:
        membership: The rebalance protocol. Defaults to the classic protocol.
        reset: Where to start if there is no valid committed offset: EARLIEST, LATEST, or None to raise an error.
        read_committed: Skip the records of open and aborted transactions.
        on_assigned: Called with newly assigned partitions.
        on_revoked: Called with partitions that are being revoked. Their offsets can be committed until the callback
            returns.
        on_lost: Called instead of `on_revoked` with partitions that the member has already lost.
        on_reset: Called with a partition and its new position, after its position was out of range.
        max_poll_interval_s: The maximum time between polls before the consumer leaves the group (KIP-62).
    """

    def __init__(
        self,
        cluster: ClusterClient,
        group_id: str,
        topics: Collection[str],
        *,
        membership: Membership | None = None,
        reset: int | None = LATEST,
        read_committed: bool = False,
        on_assigned: Listener | None = None,
        on_revoked: Listener | None = None,
        on_lost: Listener | None = None,
        on_reset: Callable[[Partition, int], None] | None = None,
        max_poll_interval_s: float = MAX_POLL_INTERVAL_S,
    ) -> None:
        if membership is None:
            from blumfeld.client.consumer.classic_membership import ClassicMembership

            membership = ClassicMembership(cluster, group_id, topics)
        self._cluster = cluster
        self._group_id = group_id
        self._membership = membership
        self._coordinator = GroupCoordinator(cluster, group_id)
        self._reset = reset
        self._on_reset = on_reset
        self._offsets = Consumer(cluster, read_committed=read_committed)
        self._on_assigned, self._on_revoked, self._on_lost = on_assigned, on_revoked, on_lost
        self._wakeup = asyncio.Event()
        self._fetcher = Fetcher(cluster, self._starting_offsets, self._wakeup.set, read_committed=read_committed)
        self._pending_changes: deque[tuple[Listener, Collection[Partition], asyncio.Future[None]]] = deque()
        """Assignment changes that the membership has requested and that the next `poll` applies."""
        self._membership_task: asyncio.Task[None] | None = None
        self._max_poll_interval_s = max_poll_interval_s
        self._poll_timer: asyncio.TimerHandle | None = None
        """The timer that fires when `max_poll_interval_s` has passed since the last `poll`."""

    async def __aenter__(self) -> GroupConsumer:
        return self

    async def __aexit__(
        self, error_type: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self.close()

    @property
    def member(self) -> Member:
        """The member ID and generation for offset commits. Pass this to `TransactionalProducer.commit_offsets`."""
        return self._membership.member

    @property
    def positions(self) -> dict[Partition, int]:
        """The offset after the last record that `poll` returned, by partition."""
        return self._fetcher.positions

    async def poll(self, timeout_s: float = POLL_S, max_records: int = MAX_RECORDS) -> list[Consumed]:
        """Return records as soon as some are available, or an empty list on timeout. Rebalance callbacks run here.

        Raises:
            RequestFailed: The coordinator returned a fatal error, or a partition cannot be read.
        """
        if self._poll_timer is not None:
            self._poll_timer.cancel()
        try:
            return await self._poll(timeout_s, max_records)
        finally:
            self._poll_timer = asyncio.get_running_loop().call_later(self._max_poll_interval_s, self._on_poll_timeout)

    async def _poll(self, timeout_s: float, max_records: int) -> list[Consumed]:
        clock = self._cluster.env.clock
        deadline = clock.monotonic() + timeout_s
        running = self._membership_task or self._run(self._membership.run(self))
        while True:
            self._wakeup.clear()
            while self._pending_changes:
                await self._apply_change(*self._pending_changes.popleft())
            if running.done():
                await self._lose(self.owned)
                running.result()
                running = self._run(self._membership.run(self))  # Rejoin after leaving because of the poll timeout.
            records = self._fetcher.take(max_records)
            self._fetcher.fetch()
            remaining_s = deadline - clock.monotonic()
            if records or remaining_s <= 0:
                return records
            try:
                async with asyncio.timeout(remaining_s):
                    await self._wakeup.wait()
            except TimeoutError:
                pass

    def _run(self, coroutine: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        self._membership_task = asyncio.get_running_loop().create_task(coroutine)
        self._membership_task.add_done_callback(lambda _: self._wakeup.set())
        return self._membership_task

    def _on_poll_timeout(self) -> None:
        if self._membership_task is not None and not self._membership_task.done():
            self._run(self._leave_after_poll_timeout(self._membership_task))

    async def _leave_after_poll_timeout(self, running: asyncio.Task[None]) -> None:
        """Leave the group after the poll interval has expired, so that the partitions are reassigned."""
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)
        await self._membership.leave()

    def seek(self, topic: str, partition: int, offset: int) -> None:
        """Set the next offset to read in an assigned partition."""
        if (topic, partition) not in self.owned:
            raise ValueError(f"{topic}-{partition} is not assigned to this member")
        self._fetcher.seek((topic, partition), offset)

    async def commit(self, offsets: Mapping[Partition, int] | None = None) -> None:
        """Commit the given offsets, or by default the current positions.

        Raises:
            Rebalanced: The group has rebalanced, so the records since the last commit will be consumed again.
            RequestFailed: The coordinator rejected the commit for another reason.
        """
        committed = self.positions if offsets is None else offsets
        if not committed:
            return
        member = self.member
        topics: dict[str, list[OffsetCommitRequest.Topic.Partition]] = {}
        for (topic, partition), offset in committed.items():
            entry = OffsetCommitRequest.Topic.Partition(
                partition_index=partition, committed_offset=offset, committed_metadata=""
            )
            topics.setdefault(topic, []).append(entry)
        request = OffsetCommitRequest(
            group_id=self._group_id,
            generation_id_or_member_epoch=member.generation,
            member_id=member.member_id,
            group_instance_id=member.instance_id,
            topics=[OffsetCommitRequest.Topic(name=name, partitions=entries) for name, entries in topics.items()],
        )

        async def attempt() -> None:
            response = await self._coordinator.send(request, max_version=LAST_VERSION_WITH_TOPIC_NAMES)
            for topic in response.topics:
                for partition in topic.partitions:
                    subject = f"committing {topic.name}-{partition.partition_index} of group {self._group_id}"
                    self._check(partition.error_code, subject)

        try:
            await self._cluster.retry(attempt)
        except RequestFailed as error:
            if self._membership.on_commit_error(member, error.code):
                raise Rebalanced(error.code, error.subject) from error
            raise

    async def close(self) -> None:
        """Revoke the assigned partitions and leave the group."""
        if self._poll_timer is not None:
            self._poll_timer.cancel()
        is_member = self._membership_task is not None and not self._membership_task.done()
        if self._membership_task is not None:
            self._membership_task.cancel()
            await asyncio.gather(self._membership_task, return_exceptions=True)
        try:
            if is_member:
                await self._revoke(self.owned)
        finally:
            await self._fetcher.close()
            self._fetcher.remove(self.owned)
            await self._membership.leave()
            self._coordinator.invalidate()

    # --- Callbacks for the membership ---

    @property
    def owned(self) -> frozenset[Partition]:
        """The partitions that are assigned to this consumer."""
        return self._fetcher.partitions

    async def revoke(self, partitions: Collection[Partition]) -> None:
        """Schedule the revocation of partitions for the next `poll`, and wait until it has completed."""
        await self._in_poll(self._revoke, partitions)

    async def lose(self, partitions: Collection[Partition]) -> None:
        """Wait for the next `poll` to drop partitions that another member may already own."""
        await self._in_poll(self._lose, partitions)

    async def assign(self, partitions: Collection[Partition]) -> None:
        """Wait for the next `poll` to add newly assigned partitions to this consumer."""
        await self._in_poll(self._assign, partitions)

    async def _in_poll(self, action: Listener, partitions: Collection[Partition]) -> None:
        done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._pending_changes.append((action, partitions, done))
        self._wakeup.set()
        await done

    async def _apply_change(
        self, action: Listener, partitions: Collection[Partition], done: asyncio.Future[None]
    ) -> None:
        if done.done():
            return  # The membership has cancelled this change.
        try:
            await action(partitions)
        finally:
            if not done.done():
                done.set_result(None)

    async def _revoke(self, partitions: Collection[Partition]) -> None:
        try:
            if self._on_revoked is not None and partitions:
                await self._on_revoked(sorted(partitions))
        finally:
            self._fetcher.remove(partitions)

    async def _lose(self, partitions: Collection[Partition]) -> None:
        self._fetcher.remove(partitions)
        listener = self._on_lost or self._on_revoked
        if listener is not None and partitions:
            await listener(sorted(partitions))

    async def _assign(self, partitions: Collection[Partition]) -> None:
        self._fetcher.add(partitions)
        if self._on_assigned is not None:
            await self._on_assigned(sorted(partitions))

    # --- Starting offsets ---

    async def _starting_offsets(
        self, topic_partitions: Collection[Partition], is_out_of_range: bool
    ) -> dict[Partition, int]:
        """Return the offset at which to start consuming each partition.

        This is the committed offset. If there is none, or if `is_out_of_range` is true, the reset policy applies.
        """
        positions = {} if is_out_of_range else await self._committed(topic_partitions)
        missing = [topic_partition for topic_partition in topic_partitions if topic_partition not in positions]
        if missing and self._reset is None:
            names = ", ".join(f"{topic}-{partition}" for topic, partition in missing)
            reason = (
                "the offset is out of range" if is_out_of_range else f"group {self._group_id} has no committed offset"
            )
            raise ClientError(
                f"cannot determine the starting offset of {names}: {reason}, and no offset reset policy is set"
            )
        for topic in sorted({topic for topic, _ in missing}):
            partitions = [partition for name, partition in missing if name == topic]
            offsets = await self._offsets.offsets(topic, partitions, self._reset or EARLIEST)
            positions.update({(topic, partition): offset for partition, offset in offsets.items()})
        if is_out_of_range and self._on_reset is not None:
            for topic_partition, offset in positions.items():
                self._on_reset(topic_partition, offset)
        return positions

    async def _committed(self, topic_partitions: Collection[Partition]) -> dict[Partition, int]:
        indexes_by_topic: dict[str, list[int]] = {}
        for topic, index in topic_partitions:
            indexes_by_topic.setdefault(topic, []).append(index)
        member = self.member
        topic_type = OffsetFetchRequest.Group.Topic
        group = OffsetFetchRequest.Group(
            group_id=self._group_id,
            member_id=member.member_id or None,
            member_epoch=member.generation,
            topics=[
                topic_type(name=name, partition_indexes=partitions) for name, partitions in indexes_by_topic.items()
            ],
        )
        request = OffsetFetchRequest(groups=[group], require_stable=True)
        response = (await self._coordinator.send(request, max_version=LAST_VERSION_WITH_TOPIC_NAMES)).groups[0]
        self._check(response.error_code, f"offsets of group {self._group_id}")
        positions = {}
        for result in response.topics:
            for partition in result.partitions:
                topic_partition = result.name, partition.partition_index
                self._check(
                    partition.error_code,
                    f"offset of group {self._group_id} in {topic_partition[0]}-{topic_partition[1]}",
                )
                if partition.committed_offset >= 0:
                    positions[topic_partition] = partition.committed_offset
        return positions

    def _check(self, code: int, subject: str) -> None:
        if code in COORDINATOR_MOVED_ERRORS:
            self._coordinator.invalidate()
        check(code, subject)
