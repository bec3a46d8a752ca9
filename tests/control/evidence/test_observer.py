"""Tests of the facts that the observer takes from requests and responses."""

import asyncio
import struct
from types import SimpleNamespace

import pytest
from aiokafka import AIOKafkaProducer

from blumfeld.control.evidence import observer
from blumfeld.control.evidence.libraries import named_events
from blumfeld.protocol.messages.delete_records import DeleteRecordsRequest
from blumfeld.protocol.messages.fetch import FetchRequest
from blumfeld.protocol.messages.find_coordinator import FindCoordinatorRequest
from blumfeld.protocol.messages.heartbeat import HeartbeatRequest
from blumfeld.protocol.messages.join_group import JoinGroupRequest
from blumfeld.protocol.messages.leave_group import LeaveGroupRequest
from blumfeld.protocol.messages.list_offsets import ListOffsetsRequest
from blumfeld.testing import unique_name
from tests.helpers.raw import Raw
from tests.helpers.waiting import wait_until


@pytest.fixture
def observed(kafka_broker):
    """Return a function that lists the events of one kind."""
    control = kafka_broker.control()
    control.send("evidence/start")
    yield lambda kind: [event for event in named_events([control.call("evidence")]) if type(event).__name__ == kind]
    control.send("evidence/stop")


def test_a_members_protocol_heartbeat_error_and_reason_to_leave(kafka, observed):
    group, protocols = unique_name("app"), [JoinGroupRequest.Protocol(name="stream", metadata=b"")]
    join = JoinGroupRequest(
        group_id=group, session_timeout_ms=6000, member_id="", protocol_type="other", protocols=protocols
    )
    with Raw(kafka.bootstrap_servers) as raw:
        raw.ask(FindCoordinatorRequest(key=group), 1)  # creates the offsets topic
        member = wait_until(lambda: raw.ask(join, 3).member_id)
        leaving = LeaveGroupRequest.Member(member_id=member, reason="too slow")
        raw.ask(LeaveGroupRequest(group_id=group, members=[leaving]), 5)
        raw.ask(HeartbeatRequest(group_id=group, generation_id=1, member_id=member), 4)
    joined, heartbeat = observed("Member")[-2:]
    assert (joined.protocol_type, joined.protocol, heartbeat.error) == ("other", "stream", "UNKNOWN_MEMBER_ID")
    assert [event.reason for event in observed("Leave")] == ["too slow"]


def test_the_end_of_a_partition_comes_with_its_start(kafka, observed):
    topic = kafka.topic()
    for value in "abc":
        kafka.produce(topic, value)
    deleted = DeleteRecordsRequest.Topic.Partition(partition_index=0, offset=2)
    end = ListOffsetsRequest.Topic.Partition(partition_index=0, timestamp=-1)
    with Raw(kafka.bootstrap_servers) as raw:
        topics = [DeleteRecordsRequest.Topic(name=topic, partitions=[deleted])]
        raw.ask(DeleteRecordsRequest(topics=topics, timeout_ms=10_000), 2)
        raw.ask(ListOffsetsRequest(replica_id=-1, topics=[ListOffsetsRequest.Topic(name=topic, partitions=[end])]), 4)
    latest = observed("Latest")[-1]
    assert (latest.log_start_offset, latest.offset) == (2, 3)


@pytest.mark.parametrize("size", [100, 20_000, 400_000])
def test_a_fetch_ends_with_its_last_batch_and_not_at_the_high_watermark(kafka, observed, size):
    topic = kafka.topic()
    for _ in range(4):
        kafka.produce(topic, bytes(size))
    wanted = FetchRequest.Topic.Partition(partition=0, fetch_offset=0, partition_max_bytes=2 * size + 200)
    with Raw(kafka.bootstrap_servers) as raw:
        topics = [FetchRequest.Topic(topic=topic, partitions=[wanted])]
        raw.ask(FetchRequest(max_wait_ms=0, min_bytes=0, topics=topics), 11)
    read = observed("Read")[-1]
    assert read.end - read.unverified <= 2 <= read.end
    assert read.end == 2 or read.unverified  # the file may not be in the page cache


def test_the_end_of_a_fetch_with_too_many_batches_is_a_range():
    limit = observer.MAX_SCANNED_BATCHES
    records = b"".join(struct.pack(">qi11xi", offset, 15, 0) for offset in range(limit + 1))
    assert observer._end_offsets(SimpleNamespace(records=records, high_watermark=900), 0) == (limit, 900)


def test_aiokafka_is_recognised_with_a_custom_client_id(kafka, observed):
    async def produce():
        async with AIOKafkaProducer(bootstrap_servers=kafka.bootstrap_servers, client_id="till") as producer:
            await producer.send_and_wait(kafka.topic(), b"tea")

    asyncio.run(produce())
    assert [(event.client_id, event.software) for event in observed("Write")] == [("till", "aiokafka")]
