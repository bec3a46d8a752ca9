"""Tests that a snapshot restores the offsets of each partition."""

import pytest

from blumfeld.client.consumer.consumer import EARLIEST
from blumfeld.protocol.keys import ApiKey
from tests.testing.isolation.simulated_suite import simulated_suite


@pytest.mark.slow
def test_a_restore_keeps_the_log_start_offset():
    records, starts = ["tea", "coffee", "milk"], {"untouched": 0, "within-a-batch": 1, "emptied": 3}
    with simulated_suite() as suite:
        kafka, client = suite.raw, suite.world.connect()
        for topic, start in starts.items():
            kafka.topic(topic, partitions=1)
            kafka.produce(topic, *records)
            deletion = {"name": topic, "partitions": [{"partition_index": 0, "offset": start}]}
            client.send(ApiKey.DELETE_RECORDS, {"topics": [deletion], "timeout_ms": 1000}, 2)
        suite.snapshot()
        suite.restore()
        for topic, start in starts.items():
            earliest = {"name": topic, "partitions": [{"partition_index": 0, "timestamp": EARLIEST}]}
            response = client.send(ApiKey.LIST_OFFSETS, {"replica_id": -1, "topics": [earliest]})
            assert response.topics[0].partitions[0].offset == start
            kafka.produce(topic, "water")
            assert [record.value.decode() for record in kafka.consume(topic)] == [*records[start:], "water"]
