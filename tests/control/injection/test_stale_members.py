"""Tests that an evicted consumer gets no records from a fetch that was already waiting."""

import struct

import pytest

from blumfeld.protocol.frame import decode_response
from blumfeld.protocol.keys import ApiKey
from tests.helpers.tracked_cluster import JOIN, tracked_cluster

ASSIGNMENT = struct.pack(">hih6siii", 0, 1, 6, b"orders", 1, 0, -1)


def has_records(response):
    return any(partition.records for topic in response.responses for partition in topic.partitions)


@pytest.mark.slow
def test_a_fetch_that_waits_during_the_eviction_gets_no_records():
    with tracked_cluster() as world:
        member, fetcher, other = world.connect(), world.connect(), world.connect("another client")
        joined = member.send(ApiKey.JOIN_GROUP, JOIN)
        ids = {"group_id": "shop", "member_id": joined.member_id, "generation_id": joined.generation_id}
        assignments = [{"member_id": joined.member_id, "assignment": ASSIGNMENT}]
        assert member.send(ApiKey.SYNC_GROUP, {**ids, "assignments": assignments}).assignment == ASSIGNMENT
        fetcher.start_fetch(0)
        world.controls[0].call("state/evict", topics=["orders"])
        world.kafka.produce("orders", "tea", partition=0)
        world.pause(1)
        assert not has_records(decode_response(fetcher._received[4:], ApiKey.FETCH, 16)[1])
        assert has_records(other.fetch(0))
