"""A consumer that reads its assigned partitions as a group member, starting at the committed offsets.

    async with GroupConsumer(cluster, "kitchen", ["orders"]) as consumer:
        while True:
            for record in await consumer.poll():
                ...
            await consumer.commit()

A `Membership` implements the rebalance protocol. As in Apache Kafka's consumer, the assignment changes only inside
`poll`, so the returned records can be committed before the next call. A consumer that stops polling leaves the group
and rejoins on the next `poll`.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Collection, Coroutine, Mapping
from typing import TYPE_CHECKING, Any, Final

from blumfeld.client.consumer.consumer import EARLIEST, LATEST, Consumed, Consumer
from blumfeld.client.consumer.fetcher import Reader
from blumfeld.client.consumer.membership import Member, Membership, Partition
from blumfeld.client.coordinator import MOVED, GroupCoordinator
from blumfeld.client.errors import ClientError, Rebalanced, RequestFailed, check
from blumfeld.protocol.messages.offset_commit import OffsetCommitRequest
from blumfeld.protocol.messages.offset_fetch import OffsetFetchRequest

if TYPE_CHECKING:
    from types import TracebackType

    from blumfeld.client.cluster import ClusterClient

BY_NAME: Final = 9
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
        on_revoked: Called with partitions that are being revoked. Their offsets can be committed until it returns.
        on_lost: Called instead of `on_revoked` with partitions that the member has already lost.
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
        self._offsets = Consumer(cluster, read_committed=read_committed)
        self._on_assigned, self._on_revoked, self._on_lost = on_assigned, on_revoked, on_lost
        self._news = asyncio.Event()
        self._reader = Reader(cluster, self._locate, self._news.set, read_committed=read_committed)
        self._asked: deque[tuple[Listener, Collection[Partition], asyncio.Future[None]]] = deque()
        """Assignment changes that the membership has requested and that the next `poll` applies."""
        self._running: asyncio.Task[None] | None = None
        self._max_poll_interval_s = max_poll_interval_s
        self._absence: asyncio.TimerHandle | None = None
        """The timer that fires when `max_poll_interval_s` has passed since the last `poll`."""

    async def __aenter__(self) -> GroupConsumer:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self.close()

    @property
    def member(self) -> Member:
        """The member identity for offset commits, including `TransactionalProducer.commit_offsets`."""
        return self._membership.member

    @property
    def positions(self) -> dict[Partition, int]:
        """The offset after the last record that `poll` returned, by partition."""
        return self._reader.positions

    async def poll(self, timeout_s: float = POLL_S, max_records: int = MAX_RECORDS) -> list[Consumed]:
        """Return records as soon as some are available, or an empty list on timeout. Rebalance callbacks run here.

        Raises:
            RequestFailed: The coordinator returned a fatal error, or a partition cannot be read.
        """
        if self._absence is not None:
            self._absence.cancel()
        try:
            return await self._poll(timeout_s, max_records)
        finally:
            self._absence = asyncio.get_running_loop().call_later(self._max_poll_interval_s, self._is_missed)

    async def _poll(self, timeout_s: float, max_records: int) -> list[Consumed]:
        clock = self._cluster.env.clock
        deadline = clock.monotonic() + timeout_s
        running = self._running or self._run(self._membership.run(self))
        while True:
            self._news.clear()
            while self._asked:
                await self._do(*self._asked.popleft())
            if running.done():
                await self._forget(self.owned)
                running.result()
                running = self._run(self._membership.run(self))  # Rejoin after leaving because of the poll timeout.
            records = self._reader.take(max_records)
            self._reader.fetch()
            left_s = deadline - clock.monotonic()
            if records or left_s <= 0:
                return records
            try:
                async with asyncio.timeout(left_s):
                    await self._news.wait()
            except TimeoutError:
                pass

    def _run(self, being: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        self._running = asyncio.get_running_loop().create_task(being)
        self._running.add_done_callback(lambda _: self._news.set())
        return self._running

    def _is_missed(self) -> None:
        if self._running is not None and not self._running.done():
            self._run(self._depart(self._running))

    async def _depart(self, running: asyncio.Task[None]) -> None:
        """Leave the group after the poll interval has expired, so that the partitions are reassigned."""
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)
        await self._membership.leave()

    def seek(self, topic: str, partition: int, offset: int) -> None:
        """Set the next offset to read in an assigned partition."""
        if (topic, partition) not in self.owned:
            raise ValueError(f"{topic}-{partition} is not assigned to this member")
        self._reader.seek((topic, partition), offset)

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
            topics=[OffsetCommitRequest.Topic(name=name, partitions=found) for name, found in topics.items()],
        )

        async def attempt() -> None:
            answer = await self._coordinator.ask(request, max_version=BY_NAME)
            for topic in answer.topics:
                for partition in topic.partitions:
                    what = f"committing {topic.name}-{partition.partition_index} of group {self._group_id}"
                    self._check(partition.error_code, what)

        try:
            await self._cluster.retry(attempt)
        except RequestFailed as error:
            if self._membership.refused(member, error.code):
                raise Rebalanced(error.code, error.subject) from error
            raise

    async def close(self) -> None:
        """Revoke the assigned partitions and leave the group."""
        if self._absence is not None:
            self._absence.cancel()
        is_member = self._running is not None and not self._running.done()
        if self._running is not None:
            self._running.cancel()
            await asyncio.gather(self._running, return_exceptions=True)
        try:
            if is_member:
                await self._give_back(self.owned)
        finally:
            await self._reader.close()
            self._reader.remove(self.owned)
            await self._membership.leave()
            self._coordinator.forget()

    # --- Callbacks for the membership ---

    @property
    def owned(self) -> frozenset[Partition]:
        """The partitions that are assigned to this consumer."""
        return self._reader.partitions

    async def revoke(self, partitions: Collection[Partition]) -> None:
        """Revoke partitions during the next `poll`."""
        await self._in_poll(self._give_back, partitions)

    async def lose(self, partitions: Collection[Partition]) -> None:
        """Drop lost partitions during the next `poll`."""
        await self._in_poll(self._forget, partitions)

    async def assign(self, partitions: Collection[Partition]) -> None:
        """Add assigned partitions during the next `poll`."""
        await self._in_poll(self._take, partitions)

    async def _in_poll(self, action: Listener, partitions: Collection[Partition]) -> None:
        done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._asked.append((action, partitions, done))
        self._news.set()
        await done

    async def _do(self, action: Listener, partitions: Collection[Partition], done: asyncio.Future[None]) -> None:
        if done.done():
            return  # The membership has cancelled this change.
        try:
            await action(partitions)
        finally:
            if not done.done():
                done.set_result(None)

    async def _give_back(self, partitions: Collection[Partition]) -> None:
        try:
            if self._on_revoked is not None and partitions:
                await self._on_revoked(sorted(partitions))
        finally:
            self._reader.remove(partitions)

    async def _forget(self, partitions: Collection[Partition]) -> None:
        self._reader.remove(partitions)
        listener = self._on_lost or self._on_revoked
        if listener is not None and partitions:
            await listener(sorted(partitions))

    async def _take(self, partitions: Collection[Partition]) -> None:
        self._reader.add(partitions)
        if self._on_assigned is not None:
            await self._on_assigned(sorted(partitions))

    # --- Starting offsets ---

    async def _locate(self, places: Collection[Partition], is_lost: bool) -> dict[Partition, int]:
        """Return the committed offsets, or the `reset` offset for partitions with a missing or out-of-range offset."""
        found = {} if is_lost else await self._committed(places)
        missing = [place for place in places if place not in found]
        if missing and self._reset is None:
            names = ", ".join(f"{topic}-{partition}" for topic, partition in missing)
            why = "the offset is out of range" if is_lost else f"group {self._group_id} has no committed offset"
            raise ClientError(f"cannot determine the starting offset of {names}: {why} and no reset policy is set")
        for topic in sorted({topic for topic, _ in missing}):
            partitions = [partition for name, partition in missing if name == topic]
            offsets = await self._offsets.offsets(topic, partitions, self._reset or EARLIEST)
            found.update({(topic, partition): offset for partition, offset in offsets.items()})
        return found

    async def _committed(self, places: Collection[Partition]) -> dict[Partition, int]:
        asked: dict[str, list[int]] = {}
        for topic, partition in places:
            asked.setdefault(topic, []).append(partition)
        member = self.member
        by_topic = OffsetFetchRequest.Group.Topic
        group = OffsetFetchRequest.Group(
            group_id=self._group_id,
            member_id=member.member_id or None,
            member_epoch=member.generation,
            topics=[by_topic(name=name, partition_indexes=partitions) for name, partitions in asked.items()],
        )
        request = OffsetFetchRequest(groups=[group], require_stable=True)
        answer = (await self._coordinator.ask(request, max_version=BY_NAME)).groups[0]
        self._check(answer.error_code, f"offsets of group {self._group_id}")
        found = {}
        for topic in answer.topics:
            for partition in topic.partitions:
                place = topic.name, partition.partition_index
                self._check(partition.error_code, f"offset of group {self._group_id} in {place[0]}-{place[1]}")
                if partition.committed_offset >= 0:
                    found[place] = partition.committed_offset
        return found

    def _check(self, code: int, what: str) -> None:
        if code in MOVED:
            self._coordinator.forget()
        check(code, what)
