"""Producer and coordinator epochs in a broker's request handlers, with real logs and coordinators.

Apache Kafka: `KafkaApis`, `AddPartitionsToTxnManager`, `UnifiedLog` and `ProducerAppendInfo`.
"""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import Any, Self

from blumfeld.protocol.messages.add_offsets_to_txn import AddOffsetsToTxnRequest
from blumfeld.protocol.messages.add_partitions_to_txn import AddPartitionsToTxnRequest, AddPartitionsToTxnTopic
from blumfeld.protocol.messages.end_txn import EndTxnRequest
from blumfeld.protocol.messages.init_producer_id import InitProducerIdRequest
from blumfeld.protocol.messages.metadata_log import FeatureLevelRecord
from blumfeld.protocol.messages.txn_offset_commit import TxnOffsetCommitRequest
from blumfeld.protocol.messages.write_txn_markers import WriteTxnMarkersRequest
from tests.broker.api import produce_requests
from tests.cluster.fake_cluster import TOPIC, batch
from tests.coordinator.brokers import Brokers
from tests.epochs.table import Probe, table
from tests.helpers.waiting import until

PRODUCER_ID, EPOCH, COORDINATOR_EPOCH = 1000, 2, 5
TARGETS = {"topic": TOPIC, "offsets": "__consumer_offsets"}


class Producer:
    """A producer and its broker. Each request method returns the error code."""

    def __init__(self, **settings: Any) -> None:
        self.brokers = Brokers(with_topic=False, **settings)
        world = self.brokers.world
        world.commit(FeatureLevelRecord(name="transaction.version", feature_level=2))
        for name in (*TARGETS.values(), "__transaction_state"):
            world.create_topic([1], name=name)
        self.logs = list(world[1].logs.logs())
        for log in self.logs:
            log.update_config(replace(log.config, verify_transactions=True))
        self.call = partial(self.brokers.call, 1)

    async def reach(self, state: str) -> Self:
        """Take a transaction through its states up to the given one, without changing the epoch."""
        for _ in range(EPOCH + 1):
            await self.call(InitProducerIdRequest(transactional_id="ada", transaction_timeout_ms=60_000), 5)
        steps = [self.add_partitions, self.add_offsets, self.produce, self.commit_offsets, self.end_txn]
        for step in steps[: {"empty": 0, "added": 2, "written": 4, "committed": 5}[state]]:
            assert not await step(EPOCH, 3)
        coordinator = self.brokers.transactions[1]
        await until(lambda: coordinator.describe("ada").transaction_state != "PrepareCommit", interval_s=0)
        return self

    def probe(self, send: Any, epoch: int = EPOCH) -> Probe:
        return Probe(epoch, send, self.snapshot, self.brokers.stop)

    def snapshot(self) -> object:
        producers = [producer for log in self.logs for producer in log.producers.by_id.values()]
        return (
            [(log.log_end_offset, log.last_stable_offset) for log in self.logs],
            [(p.epoch, p.coordinator_epoch, p.last_sequence, p.txn_first_offset) for p in producers],
            self.brokers.groups[1].read("g", lambda machine: repr(machine.durable_state()), repr),
        )

    async def init_producer_id(self, epoch: int, version: int) -> Any:
        request = InitProducerIdRequest(**identity(epoch), transaction_timeout_ms=60_000)
        return (await self.call(request, version)).error_code

    async def add_partitions(self, epoch: int, version: int) -> Any:
        fields = {**identity(epoch), "topics": [AddPartitionsToTxnTopic(name=TOPIC, partitions=[0])]}
        if version < 4:
            request = AddPartitionsToTxnRequest(**{f"v3_and_below_{name}": value for name, value in fields.items()})
            topics = (await self.call(request, version)).results_by_topic_v3_and_below
        else:
            request = AddPartitionsToTxnRequest(transactions=[AddPartitionsToTxnRequest.Transaction(**fields)])
            topics = (await self.call(request, version)).results_by_transaction[0].topic_results
        return topics[0].results_by_partition[0].partition_error_code

    async def add_offsets(self, epoch: int, version: int) -> Any:
        return (await self.call(AddOffsetsToTxnRequest(**identity(epoch), group_id="g"), version)).error_code

    async def end_txn(self, epoch: int, version: int) -> Any:
        return (await self.call(EndTxnRequest(**identity(epoch), committed=True), version)).error_code

    async def produce(self, epoch: int, version: int, sequence: int = 0, *, transactional: bool = True) -> Any:
        records = batch(
            "value", producer_id=PRODUCER_ID, producer_epoch=epoch, base_sequence=sequence, transactional=transactional
        )
        request = produce_requests.request((0, records), transactional_id="ada" if transactional else None)
        return (await self.call(request, version)).responses[0].partition_responses[0].error_code

    async def commit_offsets(self, epoch: int, version: int) -> Any:
        partition = TxnOffsetCommitRequest.Topic.Partition(partition_index=0, committed_offset=1, committed_metadata="")
        topics = [TxnOffsetCommitRequest.Topic(name=TOPIC, partitions=[partition])]
        response = await self.call(TxnOffsetCommitRequest(**identity(epoch), group_id="g", topics=topics), version)
        return response.topics[0].partitions[0].error_code

    async def write_marker(self, target: str, tv: int, epoch: int, coordinator_epoch: int = COORDINATOR_EPOCH) -> Any:
        marker = WriteTxnMarkersRequest.Marker(
            producer_id=PRODUCER_ID,
            producer_epoch=epoch,
            transaction_result=True,
            topics=[WriteTxnMarkersRequest.Marker.Topic(name=TARGETS[target], partition_indexes=[0])],
            coordinator_epoch=coordinator_epoch,
            transaction_version=tv,
        )
        response = await self.call(WriteTxnMarkersRequest(markers=[marker]), 2)
        return response.markers[0].topics[0].partitions[0].error_code


def identity(epoch: int) -> dict[str, Any]:
    return {"transactional_id": "ada", "producer_id": PRODUCER_ID, "producer_epoch": epoch}


@table(
    """
    api                         version  state           | n-2        n-1        n          n+1        -1
    init_producer_id            3        empty           | BAD_EPOCH  BAD_EPOCH  ok*        BAD_EPOCH  INVALID
    init_producer_id            4        empty           | FENCED     FENCED     ok*        FENCED     INVALID
    add_partitions,add_offsets  1        empty           | BAD_EPOCH  BAD_EPOCH  ok*        BAD_EPOCH  BAD_EPOCH
    add_partitions,add_offsets  2,4      empty           | FENCED     FENCED     ok*        FENCED     FENCED
    add_partitions,add_offsets  3,4      added           | FENCED     FENCED     ok         FENCED     FENCED
    end_txn                     1        added           | BAD_EPOCH  BAD_EPOCH  ok*        BAD_EPOCH  BAD_EPOCH
    end_txn                     2,5      added           | FENCED     FENCED     ok*        FENCED     FENCED
    end_txn                     4        committed       | FENCED     FENCED     ok         FENCED     FENCED
    commit_offsets              3        empty,committed | BAD_EPOCH  BAD_EPOCH  BAD_STATE  BAD_EPOCH  BAD_EPOCH
    commit_offsets              4        empty,committed | BAD_EPOCH  BAD_EPOCH  ABORTABLE  BAD_EPOCH  BAD_EPOCH
    commit_offsets              5        empty,committed | BAD_EPOCH  BAD_EPOCH  ok*        BAD_EPOCH  BAD_EPOCH
    commit_offsets              4,5      added,written   | BAD_EPOCH  BAD_EPOCH  ok*        BAD_EPOCH  BAD_EPOCH
    """,
    "AddOffsetsToTxn.producer_epoch",
    "AddPartitionsToTxn.v3_and_below_producer_epoch",
    "TxnOffsetCommit.producer_epoch",
)
async def transaction_apis(api: str, version: int, state: str) -> Probe:
    producer = await Producer().reach(state)
    return producer.probe(lambda epoch: getattr(producer, api)(epoch, version))


@table(
    """
    batches  sequence | n-2        n-1        n             n+1
    0        0        | ok*        ok*        ok*           ok*
    2        0        | BAD_EPOCH  BAD_EPOCH  ok            ok*
    2        1        | BAD_EPOCH  BAD_EPOCH  ok            OUT_OF_ORDER
    2        2        | BAD_EPOCH  BAD_EPOCH  ok*           OUT_OF_ORDER
    2        3        | BAD_EPOCH  BAD_EPOCH  OUT_OF_ORDER  OUT_OF_ORDER
    0        1        | ok*        ok*        ok*           ok*
    """,
    "Produce.topic_data.partition_data.records",
)
async def idempotent_produce(batches: int, sequence: int) -> Probe:
    producer = Producer()
    for earlier in range(batches):
        assert not await producer.produce(EPOCH, 12, earlier, transactional=False)
    return producer.probe(lambda epoch: producer.produce(epoch, 12, sequence, transactional=False))


@table(
    """
    state      version  sequence | n-2        n-1        n          n+1
    empty      10       0        | BAD_EPOCH  BAD_EPOCH  BAD_STATE  BAD_EPOCH
    empty      11       0        | BAD_EPOCH  BAD_EPOCH  ABORTABLE  BAD_EPOCH
    empty      12       0        | BAD_EPOCH  BAD_EPOCH  ok*        BAD_EPOCH
    added      11,12    0        | BAD_EPOCH  BAD_EPOCH  ok*        BAD_EPOCH
    written    11,12    0        | BAD_EPOCH  BAD_EPOCH  ok         BAD_EPOCH
    written    11,12    1        | BAD_EPOCH  BAD_EPOCH  ok*        BAD_EPOCH
    committed  11       1        | BAD_EPOCH  BAD_EPOCH  ABORTABLE  BAD_EPOCH
    committed  12       1        | BAD_EPOCH  BAD_EPOCH  ok*        BAD_EPOCH
    """,
    "Produce.topic_data.partition_data.records",
)
async def transactional_produce(state: str, version: int, sequence: int) -> Probe:
    producer = await Producer().reach(state)
    return producer.probe(lambda epoch: producer.produce(epoch, version, sequence))


@table(
    """
    state      target         tv  | n-2        n-1        n          n+1
    added      topic,offsets  2   | ok*        ok*        ok*        ok*
    written    topic,offsets  1   | BAD_EPOCH  BAD_EPOCH  ok*        ok*
    written    topic,offsets  2   | BAD_EPOCH  BAD_EPOCH  BAD_EPOCH  ok*
    committed  topic,offsets  1,2 | BAD_EPOCH  BAD_EPOCH  ok*        ok*
    """,
    "WriteTxnMarkers.markers.producer_epoch",
)
async def marker_producer_epoch(state: str, target: str, tv: int) -> Probe:
    producer = await Producer().reach(state)
    return producer.probe(partial(producer.write_marker, target, tv))


@table(
    """
    target         tv  | -1                              n-1                             n    n+1
    topic,offsets  1,2 | TRANSACTION_COORDINATOR_FENCED  TRANSACTION_COORDINATOR_FENCED  ok*  ok*
    """,
    "WriteTxnMarkers.markers.coordinator_epoch",
)
async def marker_coordinator_epoch(target: str, tv: int) -> Probe:
    """The marker would end an open transaction. The marker of the previous transaction had coordinator epoch `n`."""
    producer = await Producer().reach("added")
    assert not await producer.write_marker(target, tv, EPOCH)
    assert not await producer.produce(EPOCH, 11)
    assert not await producer.commit_offsets(EPOCH, 4)
    marker_epoch = EPOCH + 1 if tv == 2 else EPOCH
    return producer.probe(partial(producer.write_marker, target, tv, marker_epoch), COORDINATOR_EPOCH)


@table(
    """
    api             version | n-1        n          n+1
    produce         11,12   | BAD_EPOCH  BAD_EPOCH  BAD_EPOCH
    commit_offsets  4,5     | BAD_EPOCH  BAD_EPOCH  BAD_EPOCH
    """
)
async def write_after_a_fencing_marker(api: str, version: int) -> Probe:
    """The partition has a marker with epoch `n+1`, but asks an outdated coordinator that still accepts `n`."""
    producer = await Producer().reach("committed")
    for target in TARGETS:
        assert not await producer.write_marker(target, 2, EPOCH + 1)
    return producer.probe(lambda epoch: getattr(producer, api)(epoch, version))


@table(
    """
    sequence | n-1        n             n+1
    0        | BAD_EPOCH  ok*           BAD_EPOCH
    1        | BAD_EPOCH  OUT_OF_ORDER  BAD_EPOCH
    """
)
async def produce_by_a_successor(sequence: int) -> Probe:
    """The coordinator has issued epoch `n`, and the partition has only seen `n-1`."""
    producer = await Producer().reach("committed")
    assert not await producer.init_producer_id(EPOCH, 4)
    assert not await producer.add_partitions(EPOCH + 1, 3)
    return producer.probe(lambda epoch: producer.produce(epoch, 11, sequence), EPOCH + 1)


@table(
    """
    sequence | 0             1
    1        | ok*           OUT_OF_ORDER
    2        | OUT_OF_ORDER  OUT_OF_ORDER
    """
)
async def produce_after_epoch_zero(sequence: int) -> Probe:
    producer = Producer()
    assert not await producer.produce(0, 12, transactional=False)
    return producer.probe(lambda epoch: producer.produce(epoch, 12, sequence, transactional=False))


@table(
    """
    tv | n-1       n         n+1
    1  | removed*  removed*  removed*
    2  | removed*  kept*     removed*
    """
)
async def marker_during_verification(tv: int) -> Probe:
    """A marker removes the guard of a write with epoch `n`, unless it ends the previous transaction (KIP-890)."""
    producer = await Producer().reach("added")
    partition = producer.brokers.world[1].partition()
    partition.start_verification(PRODUCER_ID, EPOCH, 0, 0, bumped=tv == 2)

    async def send(epoch: int) -> Any:
        error = await producer.write_marker("topic", tv, epoch)
        return error or ("kept" if partition.log.producers.verifications else "removed")

    return producer.probe(send)
