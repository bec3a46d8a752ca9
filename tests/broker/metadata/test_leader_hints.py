"""A broker that does not lead a partition returns the leader's ID and address (KIP-951)."""

import pytest

from blumfeld.protocol.errors import ErrorCode, ProtocolError
from blumfeld.protocol.keys import ApiKey
from tests.cluster.fake_cluster import batch
from tests.helpers.simulated_broker import simulated_broker

LEADERS = {"local": [1], "mixed": [1, 3, 2], "wide": [3, 2] * 10, "far": [3] * 40 + [2]}
"""The leader of each partition. Requests go to broker 1."""


@pytest.fixture(scope="module")
def broker():
    with simulated_broker({}, brokers=3, controllers=1) as broker:
        for name, leaders in LEADERS.items():
            assignments = [{"partition_index": index, "broker_ids": [leader]} for index, leader in enumerate(leaders)]
            topic = {"name": name, "num_partitions": -1, "replication_factor": -1, "assignments": assignments}
            broker.run(broker.require(ApiKey.CREATE_TOPICS, {"topics": [topic]}))
        yield broker


def topics(names, list_field, index_field, **fields):
    return [
        {"topic_id": name, list_field: [{index_field: index} | fields for index in range(len(LEADERS[name]))]}
        for name in names
    ]


async def produce(broker, names, acks=1):
    data = topics(names, "partition_data", "index", records=batch("tea"))
    return await broker.send(ApiKey.PRODUCE, {"acks": acks, "topic_data": data})


async def fetch(broker, names):
    return await broker.send(ApiKey.FETCH, {"topics": topics(names, "partitions", "partition")})


async def share_fetch(broker, names):
    fields = {"group_id": "g", "member_id": "m", "max_records": 1, "batch_size": 1}
    return await broker.send(ApiKey.SHARE_FETCH, fields | {"topics": topics(names, "partitions", "partition_index")})


async def share_acknowledge(broker, names):
    await share_fetch(broker, names)
    accepted = topics(names, "partitions", "partition_index", acknowledgement_batches=[{"acknowledge_types": [1]}])
    fields = {"group_id": "g", "member_id": "m", "share_session_epoch": 1, "topics": accepted}
    return await broker.send(ApiKey.SHARE_ACKNOWLEDGE, fields)


@pytest.mark.parametrize("names", [["local", "mixed"], ["far"], ["wide", "local", "far", "mixed"]], ids="+".join)
@pytest.mark.parametrize("send", [produce, fetch, share_fetch, share_acknowledge])
def test_each_partition_names_its_leader_and_each_leader_is_listed_once(broker, send, names):
    response = broker.run(send(broker, names))
    hints = [
        (topic.topic_id, result.current_leader.leader_id)
        for topic in response.responses
        for result in (topic.partition_responses if send is produce else topic.partitions)
        if result.error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
    ]
    assert hints == [(broker.topic(name).id, leader) for name in names for leader in LEADERS[name] if leader != 1]
    assert sorted(node.node_id for node in response.node_endpoints) == [2, 3]


def test_acks_0_closes_the_connection_if_any_partition_has_another_leader(broker):
    async def check():
        assert await produce(broker, ["local"], acks=0) is None
        with pytest.raises(ProtocolError, match="NOT_LEADER_OR_FOLLOWER"):
            await produce(broker, ["local", "mixed"], acks=0)

    broker.run(check())
