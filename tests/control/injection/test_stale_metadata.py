"""Tests which connections are closed when they repeat a ListOffsets request for a missing partition."""

import pytest

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey
from tests.helpers.tracked_cluster import tracked_cluster

UNKNOWN = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


def offsets_of(topic, index=0):
    return {"replica_id": -1, "topics": [{"name": topic, "partitions": [{"partition_index": index, "timestamp": -2}]}]}


def error_of(client, topic, index=0):
    return client.send(ApiKey.LIST_OFFSETS, offsets_of(topic, index)).topics[0].partitions[0].error_code


@pytest.mark.quick_sample(one_in=4)
@pytest.mark.parametrize("brokers", [1, 3])
@pytest.mark.parametrize("missing", [("bills", 0), ("orders", 99)])
def test_an_earlier_connection_is_closed_when_it_repeats_the_request(brokers, missing):
    with tracked_cluster(brokers) as world:
        client = world.connect(broker=brokers)
        assert error_of(client, *missing) == UNKNOWN
        for control in world.controls:
            control.call("state/evict", topics=["bills"])
        assert error_of(client, *missing) == UNKNOWN
        with pytest.raises(AssertionError, match="the broker closed the connection"):
            error_of(client, *missing)


@pytest.mark.slow
def test_other_clients_keep_getting_the_error():
    with tracked_cluster() as world:
        refreshing, recovering, identified = world.connect(), world.connect(), world.connect()
        identified.send(ApiKey.API_VERSIONS, {"client_software_name": "librdkafka", "client_software_version": "2.0"})
        world.controls[0].call("state/evict", topics=["bills"])
        later = world.connect()
        for _ in range(3):
            for client in (refreshing, recovering, identified, later):
                assert error_of(client, "bills") == UNKNOWN
            refreshing.send(ApiKey.METADATA, {"topics": [{"name": "orders"}]})
            assert error_of(recovering, "orders") == ErrorCode.NONE
