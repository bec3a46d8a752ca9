"""Tests that a whole broker connects its share group components to each other."""

from __future__ import annotations

import asyncio

from blumfeld.broker.api import share_fetch
from blumfeld.config.dead_letters import COPY_RECORDS, TOPIC_ENABLE
from blumfeld.config.group_options import DEAD_LETTER_TOPIC
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.records import Record, build_batch
from tests.helpers.simulated_broker import simulated_broker

ACCEPT, REJECT = 1, 3
TOPIC_RESOURCE, GROUP_RESOURCE = 2, 32


def test_a_rejected_record_reaches_a_queue_on_the_same_broker():
    def resource(kind, name, values):
        configs = [{"name": key, "config_operation": 0, "value": value} for key, value in values.items()]
        return {"resource_type": kind, "resource_name": name, "configs": configs}

    def session(epoch, *kinds):
        batches = [{"first_offset": n, "last_offset": n, "acknowledge_types": [kind]} for n, kind in enumerate(kinds)]
        topics = [{"topic_id": "orders", "partitions": [{"partition_index": 0, "acknowledgement_batches": batches}]}]
        return {"group_id": "shop", "member_id": "m", "share_session_epoch": epoch, "topics": topics}

    async def reject_one():
        await broker.create_topics("orders", "dlq.orders")
        group = {DEAD_LETTER_TOPIC: "dlq.orders", COPY_RECORDS: "true"}
        for each in (
            resource(TOPIC_RESOURCE, "dlq.orders", {TOPIC_ENABLE: "true"}),
            resource(GROUP_RESOURCE, "shop", group),
        ):
            await broker.require(ApiKey.INCREMENTAL_ALTER_CONFIGS, {"resources": [each]})
        start = [{"topic_name": "orders", "partitions": [{"partition_index": 0, "start_offset": 0}]}]
        await broker.require(ApiKey.ALTER_SHARE_GROUP_OFFSETS, {"group_id": "shop", "topics": start})
        records = build_batch([Record(0, 0, None, b"fine"), Record(1, 0, None, b"poison")])
        data = [{"topic_id": "orders", "partition_data": [{"index": 0, "records": records}]}]
        await broker.require(ApiKey.PRODUCE, {"acks": -1, "topic_data": data})
        limits = {"max_records": 2, "batch_size": 2, "max_wait_ms": 500, "min_bytes": 1}
        await broker.require(ApiKey.SHARE_FETCH, session(0) | limits)
        await broker.require(ApiKey.SHARE_ACKNOWLEDGE, session(1, ACCEPT, REJECT))
        await asyncio.sleep(1)
        queue = [{"topic_id": "dlq.orders", "partitions": [{"partition": 0, "partition_max_bytes": 1000}]}]
        return bytes((await broker.require(ApiKey.FETCH, {"topics": queue})).responses[0].partitions[0].records)

    with simulated_broker({}) as broker:
        queued = broker.run(reject_one())
    assert (queued.count(b"poison"), queued.count(b"fine")) == (1, 0)


def test_sliced_fetch_waits_until_any_of_its_partitions_has_a_record(monkeypatch):
    async def fetch_late_record():
        names = ("idle", "orders")
        await broker.create_topics(*names)
        start = [{"topic_name": name, "partitions": [{"partition_index": 0, "start_offset": 0}]} for name in names]
        await broker.require(ApiKey.ALTER_SHARE_GROUP_OFFSETS, {"group_id": "shop", "topics": start})
        topics = [{"topic_id": name, "partitions": [{"partition_index": 0}]} for name in names]
        limits = {"max_records": 2, "batch_size": 2, "max_wait_ms": 5_000, "min_bytes": 1}
        request = {"group_id": "shop", "member_id": "m", "topics": topics, **limits}
        fetch = asyncio.create_task(broker.require(ApiKey.SHARE_FETCH, request))
        await asyncio.sleep(1)
        data = [{"topic_id": "orders", "partition_data": [{"index": 0, "records": records}]}]
        await broker.require(ApiKey.PRODUCE, {"acks": -1, "topic_data": data})
        return await asyncio.wait_for(fetch, 1)

    records = build_batch([Record(0, 0, None, b"late")])
    monkeypatch.setattr(share_fetch, "MAX_INLINE_PARTITIONS", 1)
    with simulated_broker({}) as broker:
        response = broker.run(fetch_late_record())
    assert b"late" in b"".join(topic.partitions[0].records or b"" for topic in response.responses)


def test_stop_reaches_the_share_partitions_and_the_share_coordinator():
    async def stop():
        manager, runtime = broker.components.share_partitions, broker.components.shares.coordinator.runtime
        assert runtime.led_partitions == [0]
        await broker.components.shares.stop()
        assert manager.open("shop", b"t" * 16, 0) is ErrorCode.NOT_LEADER_OR_FOLLOWER
        assert runtime.led_partitions == []

    with simulated_broker({}) as broker:
        broker.run(stop())
