"""A consumer that reads from random offsets of any replica and compares each response with the committed history."""

from __future__ import annotations

from typing import Any

from blumfeld.client.consumer.consumer import _decode_records
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.fetch import FetchRequest
from blumfeld.protocol.messages.list_offsets import ListOffsetsRequest
from tests.sim.universe.clients import COPIES, EVENTS, ORDERS
from tests.sim.universe.history import Partition, Violation
from tests.sim.universe.probe import Probe
from tests.sim.universe.stored import parse_batches
from tests.sim.universe.transaction_probe import PLACES as PAYMENT_PLACES

PLACES = (*PAYMENT_PLACES, *PAYMENT_PLACES, (EVENTS, 0), (ORDERS, 0), (COPIES, 0))
LATEST = -1


class Inspector(Probe):
    """Checks Fetch and ListOffsets at both isolation levels."""

    async def live(self) -> None:
        while not self.world.is_ending:
            await self.attempt_once(self._inspect)
            await self.rest()

    async def _inspect(self) -> None:
        topic_partition, isolation = self.random.choice(PLACES), int(self.random.random() < 0.7)
        registration = self.world.monitor.metadata.registration(topic_partition)
        assert registration is not None
        await self.leader_of(topic_partition)  # The metadata response has the addresses of the brokers.
        node_id = self.random.choice([*registration.replicas, *[max(registration.leader, 1)] * 2])
        await self._list_offsets(topic_partition, node_id, isolation)
        await self._fetch(topic_partition, node_id, isolation)

    def _limit(self, topic_partition: Partition, isolation: int) -> int:
        ledger = self.world.monitor.replicas.ledgers[topic_partition]
        return ledger.model.last_stable_offset(ledger.end) if isolation else ledger.end

    def _is_ending(self, topic_partition: Partition) -> bool:
        """Return whether an open transaction is decided. A restarted replica may already count it as stable."""
        monitor = self.world.monitor
        return any(map(monitor.coordinators.is_ending, monitor.replicas.ledgers[topic_partition].model.open))

    async def _list_offsets(self, topic_partition: Partition, node_id: int, isolation: int) -> None:
        lowest = self._limit(topic_partition, isolation)
        topic = ListOffsetsRequest.Topic
        topics = [
            topic(
                name=topic_partition[0],
                partitions=[topic.Partition(partition_index=topic_partition[1], timestamp=LATEST)],
            )
        ]
        request = ListOffsetsRequest(replica_id=-1, isolation_level=isolation, topics=topics)
        result = (await self.cluster.broker(node_id, request, timeout_ms=1000)).topics[0].partitions[0]
        if result.error_code != ErrorCode.NONE:
            return
        highest = self._limit(topic_partition, isolation and not self._is_ending(topic_partition))
        if result.offset > highest or (result.offset < lowest and not self.world.had_deposed_leader(topic_partition)):
            raise Violation(
                f"broker {node_id} lists {result.offset} as the end of {topic_partition} at isolation level "
                f"{isolation}, expected {lowest} to {highest}"
            )

    async def _fetch(self, topic_partition: Partition, node_id: int, isolation: int) -> None:
        ledger = self.world.monitor.replicas.ledgers[topic_partition]
        offset = max(0, ledger.end - self.random.choice((0, 5, 30, self.random.randrange(ledger.end + 1))))
        partition = FetchRequest.Topic.Partition(
            partition=topic_partition[1], fetch_offset=offset, partition_max_bytes=self.random.choice((1, 500, 100_000))
        )
        request = FetchRequest(
            max_wait_ms=self.random.choice((0, 300)),
            min_bytes=1,
            isolation_level=isolation,
            topics=[FetchRequest.Topic(topic=topic_partition[0], partitions=[partition])],
        )
        response = await self.cluster.broker(node_id, request, timeout_ms=1500, max_version=12)
        for topic in response.responses:
            if topic.partitions[0].error_code == ErrorCode.NONE and not self._is_ending(topic_partition):
                label = (
                    f"the fetch of {topic_partition} at {offset} from broker {node_id} at isolation level {isolation}"
                )
                self._check_fetched(topic_partition, offset, isolation, topic.partitions[0], label)

    def _check_fetched(self, topic_partition: Partition, offset: int, isolation: int, result: Any, label: str) -> None:
        ledger, data = self.world.monitor.replicas.ledgers[topic_partition], bytes(result.records or b"")
        if result.high_watermark > ledger.end or result.last_stable_offset > self._limit(topic_partition, 1):
            raise Violation(f"{label} reports {result.high_watermark} and {result.last_stable_offset} as committed")
        aborted = {(a.producer_id, a.first_offset) for a in result.aborted_transactions or () if isolation}
        records, end = _decode_records(*topic_partition, data, offset, aborted)
        if data and end > self._limit(topic_partition, isolation):
            raise Violation(f"{label} returns {list(parse_batches(data))[-1]}, which must not be visible yet")
        found = {record.offset: record.value for record in records}
        expected = {
            at: ledger.records[at].value
            for at in range(offset, end)
            if at in ledger.records and (not isolation or ledger.outcomes.get(at))
        }
        if found != expected and not (
            self.world.is_compacted(topic_partition[0]) and found.items() <= expected.items()
        ):
            raise Violation(f"{label} returns the offsets {sorted(found)}, expected {sorted(expected)}")
        self.world.count("a fetch compared with the committed history")
