"""Deliver the markers of prepared transactions to the current leaders of their partitions.

Markers for local partitions are written directly. The others are batched into WriteTxnMarkers requests, with one
request in flight per broker. A failed marker is retried at the current leader after a backoff of up to one second, or
as soon as the metadata changes.

If a partition rejects a marker because its producer epoch is old, the partition already has a later marker and counts
as done. In Apache Kafka, the transaction would stay prepared until its coordinator moves.

Invariants:
- `done` is called at most once, in a later loop iteration than `send`. It is not called after `cancel_partition`, or if
  a later `send` has replaced the markers.
- A partition is done when its leader reports that all in-sync replicas have the marker, or when it is deleted.
- Memory is bounded by the coordinator's prepared transactions.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import TYPE_CHECKING, Final

from blumfeld.concurrency.backoff import Backoff
from blumfeld.coordinator.broker_pool import OtherBrokers
from blumfeld.protocol.errors import ErrorCode, ProtocolError
from blumfeld.protocol.messages.write_txn_markers import WriteTxnMarkersRequest, WriteTxnMarkersResponse
from blumfeld.rpc.errors import LinkError

if TYPE_CHECKING:
    from blumfeld.cluster.metadata.delta import MetadataDelta
    from blumfeld.cluster.replica.replica_manager import ReplicaManager
    from blumfeld.config.sources import Config
    from blumfeld.coordinator.txn.marker_writer import Errors, MarkerWriter
    from blumfeld.coordinator.txn.markers import Markers, TopicPartition
    from blumfeld.env.environment import Env

_log = logging.getLogger("blumfeld.coordinator.marking")

FIRST_PAUSE_S: Final = 0.02
LONGEST_PAUSE_S: Final = 1.0
MOST_PARTITIONS: Final = 10_000
"""The maximum number of partitions per request, unless a single transaction has more."""

SETTLED: Final = frozenset(
    {
        ErrorCode.NONE,
        ErrorCode.INVALID_PRODUCER_EPOCH,  # The partition has a later marker.
        ErrorCode.UNSUPPORTED_FOR_MESSAGE_FORMAT,  # The partition cannot hold transactional data.
        ErrorCode.UNSUPPORTED_VERSION,
    }
)
"""The results after which a partition no longer needs a marker."""


class _Ending:
    """The progress of one transaction's markers: the remaining partitions and those that are waiting for a retry."""

    __slots__ = ("backoff", "done", "left", "markers", "over", "resting", "timer")

    def __init__(self, markers: Markers, done: Callable[[], None]) -> None:
        self.markers = markers
        self.done = done
        self.left = set(markers.partitions)
        self.resting: set[TopicPartition] = set()
        self.timer: asyncio.TimerHandle | None = None
        self.backoff = Backoff(FIRST_PAUSE_S, LONGEST_PAUSE_S)
        self.over = False

    def end(self) -> None:
        """Stop sending these markers, without calling `done`."""
        self.over = True
        if self.timer is not None:
            self.timer.cancel()
            self.timer = None


_Batch = dict[_Ending, set["TopicPartition"]]


class MarkerSender:
    """The sender of markers for all transactions that this broker coordinates.

    Args:
        env: The network to use.
        config: Provides request.timeout.ms for requests to partition leaders.
        replicas: The source of this node's ID and the partition leaders.
        writer: Writes markers to local partitions.
        listener: The name of the inter-broker listener.
        partition_for: Returns the `__transaction_state` partition of a transactional ID.
    """

    def __init__(
        self,
        env: Env,
        config: Config,
        replicas: ReplicaManager,
        writer: MarkerWriter,
        listener: str,
        partition_for: Callable[[str], int],
    ) -> None:
        self._timeout_ms = config.int("request.timeout.ms")
        self._replicas = replicas
        self._writer = writer
        self._partition_for = partition_for
        self._brokers = OtherBrokers(env, replicas.membership, listener, "txn-markers")
        self._endings: dict[str, _Ending] = {}
        self._queues: dict[int, _Batch] = {}
        """The queued markers by broker ID. A queue exists exactly while a task is draining it."""
        self._tasks: dict[asyncio.Task[None], None] = {}

    def __len__(self) -> int:
        """Return the number of transactions that are waiting for their markers."""
        return len(self._endings)

    def send(self, markers: Markers, done: Callable[[], None]) -> None:
        """Write markers to all their partitions, then call `done`. This replaces pending markers of the same ID.

        Sending starts in the next loop iteration, so that the producer's response goes out first. Any request that
        arrives after that response still sees the markers in the local partitions.
        """
        before = self._endings.pop(markers.transactional_id, None)
        if before is not None:
            before.end()
        ending = self._endings[markers.transactional_id] = _Ending(markers, done)
        asyncio.get_running_loop().call_soon(self._route, ending, markers.partitions)

    def forget(self, partition: int) -> None:
        """Drop the markers of a `__transaction_state` partition that this broker no longer leads."""
        for transactional_id in [known for known in self._endings if self._partition_for(known) == partition]:
            self._endings.pop(transactional_id).end()

    def apply(self, delta: MetadataDelta) -> None:
        """Retry the waiting markers after a metadata change, because their partitions may have new leaders."""
        if delta.cluster is not None:
            self._brokers.brokers_changed()
        if delta.topics is not None or delta.cluster is not None:
            for ending in list(self._endings.values()):
                if ending.resting:
                    self._try_again(ending)

    async def stop(self) -> None:
        """Stop sending. The next coordinator resends all pending markers."""
        endings, self._endings = self._endings, {}
        for ending in endings.values():
            ending.end()
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks)
        self._brokers.close()

    # --- Routing ---

    def _route(self, ending: _Ending, partitions: Iterable[TopicPartition]) -> None:
        """Route each partition's marker to its current leader, or schedule a retry if there is no available leader."""
        if ending.over:
            return
        topics, own_id = self._replicas.image.topics, self._replicas.membership.node_id
        here, nowhere = set(), set()
        for place in partitions:
            registration = topics.partition_by_name(*place)
            if registration is None:
                ending.left.discard(place)  # The partition was deleted.
            elif registration.leader == own_id:
                here.add(place)
            elif registration.leader < 0 or not self._brokers.is_there(registration.leader):
                nowhere.add(place)
            else:
                self._queue(registration.leader).setdefault(ending, set()).add(place)
        if nowhere:
            self._rest(ending, nowhere)
        if here:
            self._write(ending, here)
        else:
            self._finish_if_told(ending)

    def _queue(self, broker_id: int) -> _Batch:
        queue = self._queues.get(broker_id)
        if queue is None:
            queue = self._queues[broker_id] = {}
            self._start(self._tell(broker_id, queue))
        return queue

    def _start(self, work: Awaitable[None]) -> None:
        task = asyncio.ensure_future(work)
        self._tasks[task] = None
        task.add_done_callback(self._tasks.pop)

    # --- Sending ---

    def _write(self, ending: _Ending, partitions: set[TopicPartition]) -> None:
        reply = self._writer.write(ending.markers._replace(partitions=frozenset(partitions)))
        if isinstance(reply, Mapping):
            self._told(ending, reply)
        else:
            self._start(self._written(ending, partitions, reply))

    async def _written(self, ending: _Ending, partitions: set[TopicPartition], reply: Awaitable[Errors]) -> None:
        try:
            self._told(ending, await reply)
        except Exception:  # noqa: BLE001  - a bug must not leave a transaction open forever
            _log.exception("Failed to write the transaction markers of %r", _id(ending))
            self._rest(ending, partitions & ending.left)

    async def _tell(self, broker_id: int, queue: _Batch) -> None:
        """Send requests to a broker until its queue is empty."""
        try:
            while queue:
                batch = _take(queue)
                if batch:
                    await self._tell_once(broker_id, batch)
        finally:
            del self._queues[broker_id]

    async def _tell_once(self, broker_id: int, batch: _Batch) -> None:
        try:
            self._answered(batch, await self._brokers.ask(broker_id, _request(batch), self._timeout_ms))
        except Exception as error:  # noqa: BLE001  - a bug must not leave a transaction open forever
            is_defect = not isinstance(error, LinkError | ProtocolError)
            level = logging.ERROR if is_defect else logging.DEBUG
            text = "Failed to send markers to broker %d for %d transaction(s): %s"
            _log.log(level, text, broker_id, len(batch), error, exc_info=is_defect)
            for ending, partitions in batch.items():
                self._rest(ending, partitions & ending.left)

    def _answered(self, batch: _Batch, response: WriteTxnMarkersResponse) -> None:
        errors = {
            (marker.producer_id, topic.name, partition.partition_index): partition.error_code
            for marker in response.markers
            for topic in marker.topics
            for partition in topic.partitions
        }
        for ending, partitions in batch.items():
            producer_id = ending.markers.producer_id
            unsaid = int(ErrorCode.UNKNOWN_SERVER_ERROR)
            answers = {place: ErrorCode(errors.get((producer_id, *place), unsaid)) for place in partitions}
            self._told(ending, answers)

    def _told(self, ending: _Ending, errors: Errors) -> None:
        """Process the per-partition results of a marker write."""
        if ending.over:
            return
        failed = set()
        for place, error in errors.items():
            if error in SETTLED:
                ending.left.discard(place)
            elif error is ErrorCode.TRANSACTION_COORDINATOR_FENCED:
                _log.info(
                    "%s-%d rejected the marker of %r because a newer coordinator has taken over", *place, _id(ending)
                )
                del self._endings[_id(ending)]
                ending.end()
                return
            else:
                _log.debug("%s-%d rejected the marker of %r: %s", *place, _id(ending), error.name)
                failed.add(place)
        if failed:
            self._rest(ending, failed)
        self._finish_if_told(ending)

    def _finish_if_told(self, ending: _Ending) -> None:
        if not ending.left and not ending.over:
            del self._endings[_id(ending)]
            ending.end()
            ending.done()

    # --- Retries ---

    def _rest(self, ending: _Ending, partitions: set[TopicPartition]) -> None:
        """Schedule a retry for the given partitions, with exponential backoff."""
        if ending.over:
            return
        ending.resting |= partitions
        if ending.timer is None:
            ending.timer = asyncio.get_running_loop().call_later(ending.backoff.next_delay_s(), self._try_again, ending)

    def _try_again(self, ending: _Ending) -> None:
        if ending.timer is not None:
            ending.timer.cancel()
            ending.timer = None
        partitions, ending.resting = ending.resting, set()
        self._route(ending, partitions)


def _id(ending: _Ending) -> str:
    return ending.markers.transactional_id


def _take(queue: _Batch) -> _Batch:
    """Remove the next request's markers from a queue, skipping cancelled ones and taking each producer only once."""
    batch: _Batch = {}
    producers: set[int] = set()
    size = 0
    for ending in list(queue):
        if ending.over:
            del queue[ending]
            continue
        if ending.markers.producer_id in producers or (batch and size + len(queue[ending]) > MOST_PARTITIONS):
            continue
        producers.add(ending.markers.producer_id)
        batch[ending] = queue.pop(ending)
        size += len(batch[ending])
    return batch


def _request(batch: _Batch) -> WriteTxnMarkersRequest:
    markers = []
    for ending, partitions in batch.items():
        topics: dict[str, list[int]] = {}
        for topic, index in partitions:
            topics.setdefault(topic, []).append(index)
        told = ending.markers
        markers.append(
            WriteTxnMarkersRequest.Marker(
                producer_id=told.producer_id,
                producer_epoch=told.producer_epoch,
                transaction_result=told.committed,
                topics=[
                    WriteTxnMarkersRequest.Marker.Topic(name=name, partition_indexes=indexes)
                    for name, indexes in topics.items()
                ],
                coordinator_epoch=told.coordinator_epoch,
                transaction_version=told.transaction_version,
            )
        )
    return WriteTxnMarkersRequest(markers=markers)
