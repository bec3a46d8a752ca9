"""An idempotent producer that retries early, repeats old batches, skips sequences and writes with fenced epochs.

It is the only writer of its partition. Its sequences may start just below 2**31, so that they wrap around.
"""

from __future__ import annotations

import asyncio
from collections import deque
from functools import partial
from typing import NamedTuple

from blumfeld.client.cluster import ClusterClient
from blumfeld.client.errors import check
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.delete_records import DeleteRecordsRequest
from blumfeld.protocol.messages.init_producer_id import InitProducerIdRequest
from tests.sim.universe.clients import EVENTS, TRANSIENT_ERRORS
from tests.sim.universe.history import Violation
from tests.sim.universe.probe import Identity, Probe, produce_request
from tests.sim.universe.producer_model import SEQUENCES

PLACE = (EVENTS, 0)
RETRIABLE_BATCHES = 5


class _Acknowledged(NamedTuple):
    batch: bytes
    offset: int


class RetryingProducer(Probe):
    """Writes one batch at a time and retries it until it is acknowledged."""

    async def live(self) -> None:
        self._second_client = ClusterClient(self.host.env(), self.world.cluster.bootstrap_servers, timeout_s=2)
        await self._start_over()
        probes = (self._repeat, self._repeat, self._skip, self._use_old_epoch, self._initialize, self._delete_records)
        while not self.world.is_ending:
            for _ in range(self.random.choice((1, 2, 6) if self.world.is_bursting else (1,))):
                await self._write()
            await self.attempt_once(self.random.choice(probes) if self.random.random() < 0.7 else self._repeat)
            await self.rest()
        await self._second_client.close()

    async def _initialize(self) -> None:
        request = InitProducerIdRequest(transactional_id=None, transaction_timeout_ms=0)
        await self.cluster.metadata([])
        response = await self.cluster.broker(self.random.choice(self.world.brokers), request, timeout_ms=1000)
        check(response.error_code, "InitProducerId")
        self.world.history.was_allocated(response.producer_id, self.name)
        if not self._recent or self.random.random() < 0.3:
            self._identity = Identity(response.producer_id, response.producer_epoch)
            self._sequence = self.random.choice((0, SEQUENCES - self.random.randrange(1, 40)))
            self._recent.clear()

    async def _write(self) -> None:
        values = self.new_values(self.random.choice((1, 2, 5, 20)))
        batch = self.batch(values, self._identity, self._sequence, transactional=False)
        offsets: list[int] = []

        async def attempt(timeout_ms: int) -> None:
            error, offset = await self.produce(PLACE, batch, timeout_ms=timeout_ms)
            if error is ErrorCode.NONE:
                offsets.append(offset)
            elif not error.retriable and not self.world.had_deposed_leader(PLACE):
                raise Violation(f"{self.name}: the next batch of {self._identity} was rejected with {error.name}")
            else:
                await asyncio.sleep(0.3)

        if self.world.flushes_each_write and self.random.random() < 0.5:
            await self.attempt_once(partial(self._send_on_two_connections, batch))
        # The first timeout is often too short, so that the retry arrives before the batch is committed.
        await self.attempt_once(partial(attempt, self.random.choice((1, 200, 1500))))
        while not offsets:
            await self.attempt_once(partial(attempt, 1500))
        self.acknowledged(PLACE, offsets[0], values)
        self._recent.append(_Acknowledged(batch, offsets[0]))
        self._sequence = (self._sequence + len(values)) % SEQUENCES

    async def _send_on_two_connections(self, batch: bytes) -> None:
        """Send a batch twice at once, so that the duplicate arrives while the original is being flushed."""
        leader, request = await self.leader_of(PLACE), produce_request(PLACE, batch, 1, 1500)
        await self._second_client.metadata([])
        sends = [partial(self.send_produce, client, leader, request) for client in (self.cluster, self._second_client)]
        await asyncio.gather(*map(self.attempt_once, sends))

    async def _repeat(self) -> None:
        earlier = self.random.choice(self._recent)
        if self.world.events_policy == "compact":
            earlier = self._recent[-1]  # Compaction retains only a producer's last batch.
        error, offset = await self.produce(PLACE, earlier.batch)
        is_wrong = offset != earlier.offset if error is ErrorCode.NONE else not error.retriable
        if is_wrong and (error is ErrorCode.NONE or not self.world.had_deposed_leader(PLACE)):
            raise Violation(f"{self.name}: the retry of the batch at {earlier.offset} got {error.name}, {offset}")
        self.world.count("an acknowledged batch repeated")

    async def _skip(self) -> None:
        if self.random.random() < 0.5:
            await self._send_invalid(self._identity, self._sequence + self.random.choice((1, 2, 50)), "a sequence gap")
        else:
            await self._send_invalid(self._identity._replace(epoch=self._identity.epoch + 1), 3, "a new epoch's gap")

    async def _use_old_epoch(self) -> None:
        old, sequence = self._identity, self._sequence
        self._identity, self._sequence = old._replace(epoch=old.epoch + 1), 0
        self._recent.clear()
        await self._write()
        await self._send_invalid(old, self.random.choice((0, sequence, self._sequence)), "a fenced producer epoch")

    async def _send_invalid(self, identity: Identity, sequence: int, what: str) -> None:
        """Send a batch with an unusual number of records, so that it is never the duplicate of a valid one."""
        if self.world.had_deposed_leader(PLACE):
            return
        batch = self.batch(self.new_values(3), identity, sequence % SEQUENCES, transactional=False)
        try:
            error, _ = await self.produce(PLACE, batch)
        except TRANSIENT_ERRORS:
            await self._start_over()  # The request may still arrive after later batches, when it would be valid.
        else:
            self.expect_error(error, what)

    async def _start_over(self) -> None:
        """Continue with a new producer ID."""
        self._recent: deque[_Acknowledged] = deque(maxlen=RETRIABLE_BATCHES)
        while not await self.attempt_once(self._initialize):
            pass

    async def _delete_records(self) -> None:
        """Trim the log, but keep the batches that may be repeated."""
        if self.world.events_policy != "trim":
            return
        offset, history = self._recent[0].offset, self.world.history
        history.deleted_below[PLACE] = max(offset, history.deleted_below.get(PLACE, 0))
        partitions = [DeleteRecordsRequest.Topic.Partition(partition_index=PLACE[1], offset=offset)]
        request = DeleteRecordsRequest(
            topics=[DeleteRecordsRequest.Topic(name=PLACE[0], partitions=partitions)], timeout_ms=500
        )
        await self.cluster.broker(await self.leader_of(PLACE), request, timeout_ms=1500)
        self.world.count("records deleted")
