"""Send batches to partition leaders, with leader discovery, retries and delivery timeouts.

Plain, idempotent and transactional producers all use this sender. Its tasks end when the last batch completes. Ordering
and sequence numbers are handled in `idempotence`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from blumfeld.client.cluster import MAX_RETRY_S, RETRY_S
from blumfeld.client.errors import ClientError, NoBroker, RequestFailed, check, no_such_partition
from blumfeld.client.producer.idempotence import NOBODY, OUT_OF_STEP, WRITTEN, Batch, Fate, Identity, Lane
from blumfeld.concurrency.backoff import Backoff
from blumfeld.protocol.compression import Codec
from blumfeld.protocol.errors import ErrorCode, ProtocolError
from blumfeld.protocol.messages.produce import ProduceRequest
from blumfeld.protocol.records import build_batch
from blumfeld.rpc.node_client import LinkError

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.protocol.records import Record

NO_ACKS: Final = 0
NO_TRANSACTION_TIMEOUT_MS: Final = 0x7FFFFFFF


@dataclass(frozen=True, slots=True)
class Outcome:
    """The delivery result of a record, or of the first record of a batch."""

    fate: Fate
    topic: str
    partition: int
    offset: int = -1
    """The record's offset, or -1 if unknown: with acks=0, or for a duplicate that the broker no longer tracks."""
    error: Exception | None = None
    """The last error, if the record was not acknowledged."""

    def placed(self) -> tuple[int, int]:
        """Return the partition and offset of an acknowledged record, or raise the delivery error."""
        if self.error is not None:
            raise self.error
        return self.partition, self.offset


@dataclass(slots=True, eq=False, kw_only=True)
class Parcel(Batch):
    """A batch with its records and the futures that wait for its delivery."""

    records: list[Record]
    codec: Codec
    acks: int
    began: float
    done: asyncio.Future[Outcome]
    each: list[asyncio.Future[Outcome]] = field(default_factory=list)
    """One future per record, if the records were added individually."""
    size: int = 0
    error: Exception | None = None
    """The error of the last attempt."""
    task: asyncio.Task[None] | None = None
    timer: asyncio.TimerHandle | None = None
    encoded: tuple[Identity, int, bytes] | None = None


class Place(NamedTuple):
    """The leader and topic ID to which a partition's batches are sent."""

    leader: int
    topic_id: bytes


@dataclass(slots=True, eq=False)
class Route:
    """The send state of one partition: its queue, leader and retry backoff."""

    topic: str
    partition: int
    lane: Lane[Parcel]
    place: Place | None = None
    finding: asyncio.Task[None] | None = None
    backoff: Backoff = field(default_factory=lambda: Backoff(RETRY_S, MAX_RETRY_S))


class Delivery:
    """The part of a producer that delivers batches to partition leaders.

    Args:
        identity: The producer ID and epoch. With None, the sender requests them, which makes it idempotent.
        transactional_id: The transactional ID, if any. Transactional batches never get new sequence numbers.
        timeout_s: The delivery timeout, after which a batch completes even if a request is in flight. By default, a
            batch is retried for the timeout of `cluster`.
    """

    def __init__(
        self,
        cluster: ClusterClient,
        identity: Identity | None = NOBODY,
        *,
        transactional_id: str | None = None,
        timeout_s: float | None = None,
    ) -> None:
        self._cluster = cluster
        self._identity = identity
        self._transactional_id = transactional_id
        self._timeout_s = timeout_s
        self._max_version: int | None = None
        self._routes: dict[tuple[str, int], Route] = {}
        self._tasks: dict[asyncio.Task[None], None] = {}  # An ordered set, for deterministic cancellation.
        self._asking = asyncio.Lock()

    def begin(self, identity: Identity, max_version: int | None) -> None:
        """Switch to a new producer ID or epoch while no batch is pending. `max_version` caps the Produce version."""
        if identity != self._identity:
            self._identity = identity
            self._routes.clear()
        self._max_version = max_version

    def deliver(
        self, topic: str, partition: int, records: Sequence[Record], *, acks: int = -1, codec: Codec = Codec.NONE
    ) -> asyncio.Future[Outcome]:
        """Send records as one batch. Cancelling the returned future abandons the batch."""
        route = self._route(topic, partition)
        parcel = self._add(route, list(records), acks, codec)
        self._pump(route)
        return parcel.done

    def add(
        self, topic: str, partition: int, record: Record, size: int, *, largest: int, codec: Codec = Codec.NONE
    ) -> asyncio.Future[Outcome]:
        """Queue a record, appending it to the partition's last waiting batch if that stays within `max_batch_bytes`."""
        route = self._route(topic, partition)
        waiting = route.lane.waiting
        parcel = waiting[-1] if waiting else None
        if parcel is None or not parcel.each or parcel.codec != codec or parcel.size + size > largest:
            parcel = self._add(route, [], -1, codec)
            # Include the records that are added in this loop iteration.
            asyncio.get_running_loop().call_soon(self._pump, route)
        future: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
        parcel.records.append(record._replace(offset=len(parcel.records)))
        parcel.each.append(future)
        parcel.size += size
        parcel.count += 1
        return future

    async def flush(self) -> None:
        """Wait until all batches have completed."""
        while pending := self._pending():
            await asyncio.wait(pending)

    async def settled(self) -> None:
        """Wait until the oldest pending batch of one partition has completed."""
        if pending := self._pending():
            await asyncio.wait(pending[:1])

    def _pending(self) -> list[asyncio.Future[Outcome]]:
        return [p.done for route in self._routes.values() for p in (*route.lane.flying, *route.lane.waiting)]

    async def close(self) -> None:
        """Fail all pending batches and cancel the sender's tasks."""
        for route in self._routes.values():
            for parcel in [*route.lane.flying, *route.lane.waiting]:
                self._settle(route, parcel, route.lane.drop(parcel), ClientError("the producer was closed"))
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    # --- Sending ---

    def _route(self, topic: str, partition: int) -> Route:
        route = self._routes.get((topic, partition))
        if route is None:
            lane: Lane[Parcel] = Lane(self._identity, goes_on=self._transactional_id is None)
            route = self._routes[topic, partition] = Route(topic, partition, lane)
        return route

    def _add(self, route: Route, records: list[Record], acks: int, codec: Codec) -> Parcel:
        loop = asyncio.get_running_loop()
        parcel = Parcel(
            count=len(records),
            records=records,
            codec=codec,
            acks=acks,
            began=self._cluster.env.clock.monotonic(),
            done=loop.create_future(),
        )
        parcel.done.add_done_callback(lambda done: self._abandon(route, parcel) if done.cancelled() else None)
        if self._timeout_s is not None:
            parcel.timer = loop.call_later(self._timeout_s, self._expire, route, parcel)
        route.lane.waiting.append(parcel)
        return parcel

    def _pump(self, route: Route) -> None:
        """Advance a partition: bump the epoch, look up the leader, or send the batches that are ready."""
        lane = route.lane
        for parcel, fate in lane.renumber():
            before = ClientError(f"an earlier batch for {_name(route)} was not delivered")
            self._settle(route, parcel, fate, parcel.error or before)
        if not lane.is_busy:
            route.place = None  # The leader may change before the next batch is queued.
            if lane.identity == NOBODY:
                self._routes.pop((route.topic, route.partition), None)
        elif route.finding is not None or not lane.has_to_send:
            return
        elif route.place is None or lane.identity is None:
            route.finding = self._start(self._find(route))
        else:
            while (next_one := lane.next_to_send()) is not None:
                next_one.task = self._start(self._send(route, next_one, route.place))

    def _start(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.get_running_loop().create_task(work)
        self._tasks[task] = None
        task.add_done_callback(self._tasks.pop)
        return task

    async def _find(self, route: Route) -> None:
        """Look up the partition leader, and a producer ID if needed. Back off first if an attempt has failed."""
        try:
            if route.backoff.delay_s:
                await asyncio.sleep(route.backoff.delay_s)
            if route.lane.identity is None:
                identity = await self._identify()
                if route.lane.identity is None:
                    route.lane.begin(identity)
            found = await self._cluster.topic_now(route.topic, leading=(route.partition,))
            leaders = {p.partition_index: p.leader_id for p in found.partitions}
            if route.partition not in leaders:
                raise no_such_partition(route.topic, route.partition, leaders)
            route.place = Place(leaders[route.partition], found.topic_id)
        except Exception as error:  # noqa: BLE001  - any error is passed to the waiting futures
            self._slow_down(route)
            patience_s = (
                self._cluster.patience_s(error) if isinstance(error, RequestFailed | NoBroker | LinkError) else 0
            )
            for parcel in [*route.lane.flying, *route.lane.waiting]:
                if not parcel.on_wire and self._is_late(route, parcel, patience_s):
                    self._settle(route, parcel, route.lane.drop(parcel), error)
        finally:
            if route.finding is asyncio.current_task():
                route.finding = None
        self._pump(route)

    async def _identify(self) -> Identity:
        """Request a producer ID. Partitions that ask concurrently share the same one."""
        from blumfeld.protocol.messages.init_producer_id import InitProducerIdRequest

        before = self._identity
        async with self._asking:
            if self._identity is None or self._identity == before:
                request = InitProducerIdRequest(transactional_id=None, transaction_timeout_ms=NO_TRANSACTION_TIMEOUT_MS)
                given = await self._cluster.any_broker(request)
                check(given.error_code, "requesting a producer ID")
                self._identity = Identity(given.producer_id, given.producer_epoch)
            return self._identity

    async def _send(self, route: Route, parcel: Parcel, place: Place) -> None:
        lane = route.lane
        base, fate = -1, None
        patience_s = 0.0
        error: Exception | None = None
        try:
            code, message, base = await self._ask(route, parcel, place)
            if parcel.done.done():
                return
            fate = lane.answered(parcel, code)
            if code not in WRITTEN:
                error = RequestFailed(code, f"producing to {_name(route)}", message)
                patience_s = self._cluster.patience_s(error) or self._cluster.timeout_s
                if code not in OUT_OF_STEP or parcel.was_next:
                    self._slow_down(route)
        except Exception as failure:  # noqa: BLE001  - any error, such as an encoding error, goes to the futures
            if parcel.done.done():
                return
            error = failure
            lane.returned(parcel, unseen=not isinstance(error, LinkError | ProtocolError))
            patience_s = self._cluster.patience_s(error) if isinstance(error, NoBroker | LinkError) else 0.0
            self._slow_down(route)
        parcel.error = error
        if fate is None and self._is_late(route, parcel, patience_s):
            fate = lane.drop(parcel)
        if fate is not None:
            self._settle(route, parcel, fate, error, base)
            if error is None:
                route.backoff.reset()
        self._pump(route)

    async def _ask(self, route: Route, parcel: Parcel, place: Place) -> tuple[ErrorCode, str | None, int]:
        partition = ProduceRequest.Topic.Partition(index=route.partition, records=self._encoded(parcel))
        request = ProduceRequest(
            transactional_id=self._transactional_id,
            acks=parcel.acks,
            timeout_ms=self._cluster.request_timeout_ms,
            topic_data=[
                ProduceRequest.Topic(name=route.topic, topic_id=place.topic_id, partition_data=[partition]),
            ],
        )
        if parcel.acks == NO_ACKS:
            await self._cluster.tell_broker(place.leader, request)
            return ErrorCode.NONE, None, -1
        response = await self._cluster.broker(place.leader, request, max_version=self._max_version)
        result = response.responses[0].partition_responses[0]
        return ErrorCode(result.error_code), result.error_message, result.base_offset

    def _encoded(self, parcel: Parcel) -> bytes:
        """Return the encoded batch. The bytes are cached until its producer ID, epoch or sequence number changes."""
        if parcel.encoded is None or parcel.encoded[:2] != (parcel.identity, parcel.sequence):
            encoded = build_batch(
                parcel.records,
                codec=parcel.codec,
                producer_id=parcel.identity.producer_id,
                producer_epoch=parcel.identity.epoch,
                base_sequence=parcel.sequence,
                transactional=self._transactional_id is not None,
            )
            parcel.encoded = parcel.identity, parcel.sequence, encoded
        return parcel.encoded[2]

    # --- Failure and completion ---

    def _slow_down(self, route: Route) -> None:
        """Discard the cached leader and increase the backoff after a failure."""
        route.place = None
        route.backoff.next_delay_s()

    def _is_late(self, route: Route, parcel: Parcel, patience_s: float) -> bool:
        if patience_s and self._timeout_s is not None:
            return False  # The delivery timer expires the batch.
        return self._cluster.env.clock.monotonic() + route.backoff.delay_s > parcel.began + patience_s

    def _expire(self, route: Route, parcel: Parcel) -> None:
        """Fail a batch whose delivery timeout has expired."""
        error = RequestFailed(
            ErrorCode.REQUEST_TIMED_OUT, f"producing to {_name(route)}", "the delivery timeout expired"
        )
        error.__cause__ = parcel.error
        self._settle(route, parcel, route.lane.drop(parcel), error)
        # Let other batches with the same deadline expire first.
        asyncio.get_running_loop().call_soon(self._pump, route)

    def _abandon(self, route: Route, parcel: Parcel) -> None:
        """Drop a batch whose future was cancelled."""
        if parcel in route.lane.flying or parcel in route.lane.waiting:
            route.lane.drop(parcel)
            if parcel.timer is not None:
                parcel.timer.cancel()
            if parcel.task is not None:
                parcel.task.cancel()
            if route.finding is not None and not route.lane.is_busy:
                route.finding.cancel()
                route.finding = None
            self._pump(route)

    def _settle(self, route: Route, parcel: Parcel, fate: Fate, error: Exception | None, base: int = -1) -> None:
        """Resolve the futures of a batch with its final status."""
        if parcel.timer is not None:
            parcel.timer.cancel()
        if not parcel.done.done():
            parcel.done.set_result(Outcome(fate, route.topic, route.partition, base, error))
        for delta, future in enumerate(parcel.each):
            if not future.done():
                offset = base + delta if base >= 0 else -1
                future.set_result(Outcome(fate, route.topic, route.partition, offset, error))


def _name(route: Route) -> str:
    return f"{route.topic}-{route.partition}"
