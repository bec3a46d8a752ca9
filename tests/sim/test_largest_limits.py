"""A whole broker works with the largest value of each time or size limit, which operators use for "unlimited"."""

import asyncio
import logging
import re

import pytest

from blumfeld.cluster.metadata.configs import ConfigResourceType
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.records import Record, build_batch
from tests.config.limits import RANGES, TABLES, range_cases, texts
from tests.helpers.simulated_broker import simulated_broker

TOPIC = "prices"
MEMBER = "AAAAAAAAAAAAAAAAAAAAAQ"
GROUPS = ("consumer", "share", "streams")
BUSY_MAINTENANCE = {
    "log.cleanup.policy": "compact,delete",
    "log.roll.ms": "100",
    "log.cleaner.backoff.ms": "100",
    "log.cleaner.min.cleanable.ratio": "0.01",
    "log.retention.check.interval.ms": "500",
    "log.segment.delete.delay.ms": "100",
    "offsets.retention.check.interval.ms": "500",
    "producer.id.expiration.check.interval.ms": "500",
    "metadata.log.max.snapshot.interval.ms": "1000",
}


def largest_cases():
    """Return a valid configuration for each limit, in which that limit has its largest value."""
    return {
        f"{scope}:{name}": case
        for scope in RANGES
        for case in range_cases(scope)
        for name, value in (case.own if scope != "broker" else case.broker).items()
        if value == RANGES[scope][name].ends[1] and TABLES[scope][name].effect
        if re.search(r"\.(ms|seconds|minutes|hours|bytes|size|messages|lag|rate)\b", name) and case.is_valid
    }


async def configure(broker, kind, name, configs):
    entries = [{"name": key, "value": value} for key, value in texts(configs).items()]
    resource = {"resource_type": kind, "resource_name": name}
    await broker.require(ApiKey.ALTER_CONFIGS, {"resources": [{**resource, "configs": entries}]})
    await broker.require(ApiKey.DESCRIBE_CONFIGS, {"resources": [{**resource, "configuration_keys": None}]})


async def join_groups(broker):
    member = {"member_id": MEMBER, "member_epoch": 0}
    subscriber = {**member, "subscribed_topic_names": [TOPIC]}
    timeout = {"rebalance_timeout_ms": 2**31 - 1}
    await broker.require(ApiKey.SHARE_GROUP_HEARTBEAT, {"group_id": "share", **subscriber})
    consumer = {"group_id": "consumer", "topic_partitions": []}
    await broker.require(ApiKey.CONSUMER_GROUP_HEARTBEAT, consumer | subscriber | timeout)
    topology = {"subtopologies": [{"subtopology_id": "0", "source_topics": [TOPIC]}]}
    streams = {"group_id": "streams", "process_id": MEMBER, "topology": topology}
    tasks = {"active_tasks": [], "standby_tasks": [], "warmup_tasks": []}
    await broker.require(ApiKey.STREAMS_GROUP_HEARTBEAT, streams | tasks | member | timeout)


async def write_transaction(broker, value):
    name = {"transactional_id": "writer"}
    response = await broker.require(ApiKey.INIT_PRODUCER_ID, {**name, "transaction_timeout_ms": 60_000})
    producer = {"producer_id": response.producer_id, "producer_epoch": response.producer_epoch}
    record = Record(0, broker.partition(TOPIC).log.log_dir.clock.time_ms(), b"tea", value)
    batch = build_batch([record], base_sequence=0, transactional=True, **producer)
    data = {"topic_id": TOPIC, "partition_data": [{"index": 0, "records": batch}]}
    await broker.require(ApiKey.PRODUCE, {**name, "acks": -1, "topic_data": [data]})
    await broker.require(ApiKey.END_TXN, {**name, **producer, "committed": True})


async def read_and_commit(broker):
    wanted = {"topic_id": TOPIC, "partitions": [{"partition": 0, "fetch_offset": 0, "partition_max_bytes": 1_000}]}
    response = await broker.require(ApiKey.FETCH, {"max_wait_ms": 0, "topics": [wanted]})
    assert response.responses[0].partitions[0].records
    shared = {"topic_id": TOPIC, "partitions": [{"partition_index": 0}]}
    limits = {"max_wait_ms": 100, "min_bytes": 1, "max_records": 10, "batch_size": 10}
    await broker.require(ApiKey.SHARE_FETCH, {"group_id": "share", "member_id": MEMBER, "topics": [shared], **limits})
    offsets = {"topic_id": TOPIC, "partitions": [{"partition_index": 0, "committed_offset": 1}]}
    await broker.require(ApiKey.OFFSET_COMMIT, {"group_id": "manual", "topics": [offsets]})


async def work(broker, case):
    await broker.create_topics(TOPIC)
    await configure(broker, ConfigResourceType.TOPIC, TOPIC, case.own if case.scope == "topic" else {})
    for group in GROUPS if case.scope == "group" else ():
        await configure(broker, ConfigResourceType.GROUP, group, case.own)
    await join_groups(broker)
    for value in (b"old", None, None, b"new"):
        await write_transaction(broker, value)
        await read_and_commit(broker)
        await asyncio.sleep(1.0)


@pytest.mark.slow
@pytest.mark.parametrize("case", [pytest.param(case, id=name) for name, case in largest_cases().items()])
def test_broker_works_with_the_largest_value(case, caplog):
    with simulated_broker(BUSY_MAINTENANCE | texts(case.broker)) as broker:
        broker.run(work(broker, case))
        assert not broker.components.replicas.logs.maintenance.cleaner.uncleanable
    assert not [record for record in caplog.records if record.levelno >= logging.ERROR]
