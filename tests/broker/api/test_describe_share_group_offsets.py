"""Tests that only Blumfeld's own client gets the private tagged field of DescribeShareGroupOffsets."""

import pytest

from blumfeld.client.admin.share_groups import positions
from blumfeld.client.cluster import ClusterClient
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.records import Record, build_batch
from blumfeld.testing.simulation.cluster import PORT
from tests.helpers.simulated_broker import simulated_broker, structs_in

PARTITIONS = [{"partition_index": 0}]


@pytest.fixture
def broker():
    """A broker on which the share group `g` has acquired two records."""

    async def acquire():
        await broker.create_topics("t")
        data = [{"index": 0, "records": build_batch([Record(offset, 0, None, b"") for offset in range(2)])}]
        await broker.require(ApiKey.PRODUCE, {"acks": 1, "topic_data": [{"topic_id": "t", "partition_data": data}]})
        offsets = {"group_id": "g", "topics": [{"topic_name": "t", "partitions": PARTITIONS}]}
        await broker.require(ApiKey.ALTER_SHARE_GROUP_OFFSETS, offsets)
        fetch = {"group_id": "g", "member_id": "m", "topics": [{"topic_id": "t", "partitions": PARTITIONS}]}
        limits = {"max_records": 2, "batch_size": 2, "max_wait_ms": 500, "min_bytes": 1}
        await broker.require(ApiKey.SHARE_FETCH, fetch | limits)

    with simulated_broker({}) as broker:
        broker.run(acquire())
        yield broker


def test_other_clients_get_no_private_field(broker):
    request = {"groups": [{"group_id": "g", "topics": None}]}
    response = broker.run(broker.require(ApiKey.DESCRIBE_SHARE_GROUP_OFFSETS, request))
    assert response.groups[0].topics[0].partitions[0].lag == 2
    assert not any(struct.unknown_tagged_fields for struct in structs_in(response))


def test_own_client_gets_the_acquired_records_whatever_its_client_id(broker):
    async def describe():
        client = ClusterClient(broker.components.env, f"kafka-1:{PORT}", client_id="other")
        try:
            return await positions(client, "g")
        finally:
            await client.close()

    assert [position.delivering for position in broker.run(describe())] == [2]
