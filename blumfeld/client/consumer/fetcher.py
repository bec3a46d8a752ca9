"""Track the consumer's positions, prefetch records, and return the records in order.

The fetcher has its own connections to the leaders, so that long polls do not delay other requests. It is independent of
groups: the caller provides the partitions and their starting offsets.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Collection, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Final

from blumfeld.client.consumer.consumer import Consumed, Consumer
from blumfeld.client.consumer.position import Jump, OnJump, Position, reconcile_all
from blumfeld.client.errors import ClientError, NoBroker, RequestFailed
from blumfeld.concurrency.task_set import TaskSet
from blumfeld.protocol.errors import ErrorCode, ProtocolError
from blumfeld.rpc.node_client import NodeClient, NodeConnectionError

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.client.consumer.membership import Partition
    from blumfeld.protocol.messages.metadata import MetadataResponse

RETRY_S: Final = 0.05

Locate = Callable[[Collection["Partition"]], Awaitable[Mapping["Partition", Position]]]
"""A callback that returns the starting positions of partitions."""


@dataclass(slots=True, eq=False)
class _FetchState:
    """The fetch state of one assigned partition."""

    position: Position | None = None
    """The position after the returned records. Only `take` moves it, so it refers to the log that they came from."""
    fetch_position: Position | None = None
    """The position at which the next fetch starts, or None if it must be looked up."""
    fetched: deque[Consumed] = field(default_factory=deque)
    is_in_flight: bool = False
    is_out_of_range: bool = False
    """Whether the last fetch failed with OFFSET_OUT_OF_RANGE."""
    has_fetched: bool = False

    def next_position(self) -> Position | None:
        """Return the position of the first record that has not been returned."""
        position = self.fetch_position
        return position._replace(offset=self.fetched[0].offset) if position and self.fetched else position

    def on_leader_epoch(self, epoch: int) -> None:
        """Try the starting offset again if only a former leader has rejected it. It never referred to that log."""
        position = self.fetch_position
        if position and self.is_out_of_range and not self.has_fetched and position.leader_epoch < epoch:
            self.fetch_position, self.is_out_of_range = Position(position.offset, position.topic_id), False


class Fetcher:
    """A prefetching reader for a changing set of partitions.

    Args:
        locate: Returns the starting positions of partitions.
        on_jump: Called if a partition's log has changed so that reading cannot continue at its position.
        on_progress: Called when records or an error may be available.
    """

    def __init__(
        self,
        cluster: ClusterClient,
        locate: Locate,
        on_jump: OnJump,
        on_progress: Callable[[], None],
        *,
        read_committed: bool,
    ) -> None:
        self._cluster = cluster
        self._consumer = Consumer(cluster, read_committed=read_committed)
        self._locate = locate
        self._on_jump = on_jump
        self._on_progress = on_progress
        self._states: dict[Partition, _FetchState] = {}
        self._leaders: dict[Partition, int] = {}
        self._topics: dict[str, MetadataResponse.Topic] = {}
        self._connections: dict[int, NodeClient] = {}
        self._tasks = TaskSet()
        self._failure: Exception | None = None

    @property
    def partitions(self) -> frozenset[Partition]:
        """The partitions that are being read."""
        return frozenset(self._states)

    @property
    def positions(self) -> dict[Partition, Position]:
        """The position of the next record in each partition, if it is known."""
        return {
            topic_partition: state.position
            for topic_partition, state in self._states.items()
            if state.position is not None
        }

    def has_fetched(self, topic_partition: Partition) -> bool:
        """Return whether a fetch has succeeded since the partition was added, so that its position was in range."""
        return self._states[topic_partition].has_fetched

    def add(self, partitions: Collection[Partition]) -> None:
        """Start reading the given partitions."""
        for topic_partition in sorted(partitions):
            self._states.setdefault(topic_partition, _FetchState())

    def remove(self, partitions: Collection[Partition]) -> dict[Partition, Position]:
        """Stop reading the given partitions, discard their buffered records, and return where reading would go on."""
        states = {key: self._states.pop(key) for key in partitions if key in self._states}
        return {key: position for key, state in states.items() if (position := state.next_position())}

    def seek(self, topic_partition: Partition, offset: int) -> None:
        """Set the position of a partition and discard its buffered records."""
        position = (self._states[topic_partition].position or Position(0))._replace(offset=offset)
        self._states[topic_partition] = _FetchState(position, position)

    def take(self, limit: int) -> list[Consumed]:
        """Return up to `limit` buffered records and advance the positions past them.

        If a background fetch has failed, raise its error instead.
        """
        if self._failure is not None:
            failure, self._failure = self._failure, None
            raise failure
        taken: list[Consumed] = []
        for topic_partition, state in list(self._states.items()):
            taken += [state.fetched.popleft() for _ in range(min(len(state.fetched), limit - len(taken)))]
            state.position = state.next_position()
            if taken and taken[-1].partition == topic_partition[1] and taken[-1].topic == topic_partition[0]:
                self._states[topic_partition] = self._states.pop(
                    topic_partition
                )  # Serve the other partitions first next time.
        return taken

    def fetch(self) -> None:
        """Start background requests for the partitions that have no buffered records."""
        idle = {topic_partition: state for topic_partition, state in self._states.items() if not state.is_in_flight}
        unpositioned = [topic_partition for topic_partition, state in idle.items() if state.fetch_position is None]
        if unpositioned:
            self._start_request(unpositioned, partial(self._find_positions, unpositioned))
        pending = [
            topic_partition
            for topic_partition, state in idle.items()
            if state.fetch_position is not None and not state.fetched
        ]
        by_leader: dict[int, list[Partition]] = {}
        for topic_partition in pending:
            if topic_partition in self._leaders:
                by_leader.setdefault(self._leaders[topic_partition], []).append(topic_partition)
        for leader, partitions in by_leader.items():
            self._start_request(partitions, partial(self._fetch, leader, partitions))
        unknown = [topic_partition for topic_partition in pending if topic_partition not in self._leaders]
        if unknown:
            self._start_request(unknown, partial(self._find_leaders, unknown))

    async def close(self) -> None:
        """Cancel the requests in flight and close the connections."""
        await self._tasks.stop_ignoring_errors()
        for leader in list(self._connections):
            self._disconnect(leader)

    # --- Background requests ---

    def _start_request(self, partitions: Collection[Partition], work: Callable[[], Awaitable[None]]) -> None:
        states = [self._states[topic_partition] for topic_partition in partitions]
        for state in states:
            state.is_in_flight = True
        self._tasks.start(self._run_request(partitions, states, work))

    async def _run_request(
        self, partitions: Collection[Partition], states: list[_FetchState], work: Callable[[], Awaitable[None]]
    ) -> None:
        try:
            await work()
        except (NoBroker, NodeConnectionError):
            self._invalidate_leaders(partitions)
            await asyncio.sleep(RETRY_S)
        except RequestFailed as error:
            self._invalidate_leaders(partitions)
            if error.code.retriable:
                await asyncio.sleep(RETRY_S)
            else:
                self._failure = error
        except (ClientError, ProtocolError, ValueError) as error:
            self._failure = error
        finally:
            for state in states:
                state.is_in_flight = False
        self._on_progress()

    def _invalidate_leaders(self, partitions: Collection[Partition]) -> None:
        for topic_partition in partitions:
            self._leaders.pop(topic_partition, None)

    def _disconnect(self, leader: int) -> None:
        connection = self._connections.pop(leader, None)
        if connection is not None:
            connection.close()

    async def _find_positions(self, partitions: list[Partition]) -> None:
        states = {topic_partition: self._states[topic_partition] for topic_partition in partitions}
        self._invalidate_leaders(partitions)  # the metadata must not be older than the positions
        for topic_partition, position in (await self._locate(partitions)).items():
            states[topic_partition].fetch_position = position

    async def _find_leaders(self, partitions: list[Partition]) -> None:
        """Look up the leaders of the given partitions."""
        pending = set(partitions)
        for topic in (await self._cluster.metadata(sorted({topic for topic, _ in partitions}))).topics:
            self._topics[topic.name or ""] = topic
            for partition in topic.partitions:
                topic_partition = topic.name or "", partition.partition_index
                if topic_partition in pending and partition.leader_id >= 0:
                    self._leaders[topic_partition] = partition.leader_id
                    pending.discard(topic_partition)
        if pending:
            await asyncio.sleep(RETRY_S)

    async def _reconcile(self, topic: MetadataResponse.Topic, states: Mapping[int, _FetchState]) -> dict[int, Position]:
        """Move the fetch positions of a topic's partitions to the logs that `topic` describes, and return them."""
        if not states.keys() <= {partition.partition_index for partition in topic.partitions}:
            raise RequestFailed(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"topic {topic.name}")  # a rebalance follows
        for partition in topic.partitions:
            if partition.partition_index in states:
                states[partition.partition_index].on_leader_epoch(partition.leader_epoch)

        async def on_jump(jump: Jump) -> int:
            is_removed = self._states.get((jump.topic, jump.partition)) is not states[jump.partition]
            return jump.position.offset if is_removed else await self._on_jump(jump)

        positions = {index: state.fetch_position for index, state in states.items() if state.fetch_position}
        out_of_range = {index for index, state in states.items() if state.is_out_of_range}
        positions = await reconcile_all(self._cluster, topic, positions, on_jump, out_of_range)
        for index, position in positions.items():
            states[index].fetch_position, states[index].is_out_of_range = position, False
        return positions

    async def _fetch(self, leader: int, partitions: list[Partition]) -> None:
        states = {topic_partition: self._states[topic_partition] for topic_partition in partitions}
        topics = {name: self._topics[name] for name, _ in partitions}
        positions: dict[Partition, Position] = {}
        for name, topic in topics.items():
            of_topic = {index: state for (other, index), state in states.items() if other == name}
            positions |= {(name, index): at for index, at in (await self._reconcile(topic, of_topic)).items()}
        has_moved = False
        connection = self._connections.get(leader)
        if connection is None:
            connection = self._connections[leader] = self._cluster.connection_to(leader)
        try:
            results = await self._consumer.fetch_at(leader, positions, connection)
        except NodeConnectionError:
            self._disconnect(leader)  # The broker may come back at another address.
            raise
        for result in results:
            topic_partition = result.topic, result.partition
            state = states[topic_partition]
            if self._states.get(topic_partition) is not state:
                continue  # The partition was removed or repositioned during the fetch.
            if result.code == ErrorCode.NONE:
                state.has_fetched = True
                state.fetched.extend(result.records)
                state.fetch_position = positions[topic_partition]._replace(offset=result.next_offset)
            elif result.code == ErrorCode.OFFSET_OUT_OF_RANGE:
                state.is_out_of_range = True
            elif result.code.retriable:
                self._invalidate_leaders([topic_partition])
                has_moved = True
            else:
                raise RequestFailed(result.code, f"fetching {result.topic}-{result.partition}")
        if has_moved:
            await asyncio.sleep(RETRY_S)
