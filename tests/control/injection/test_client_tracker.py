"""Tests the rules by which a broker derives owners, fetch positions and reads from requests."""

from itertools import permutations

import pytest

from blumfeld.control import client_activity
from blumfeld.control.injection import client_tracker
from blumfeld.control.injection.fault_injector import FaultInjector
from blumfeld.control.injection.request_log import RequestLog
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey
from tests.helpers.tracked_cluster import JOIN, tracked_cluster

LATEST, EARLIEST = -1, -2


@pytest.fixture
def world():
    with tracked_cluster() as found:
        yield found


def owners(world):
    return world.controls[0].call("clients/owners")


def presences(world):
    return [member["presence"] for member in owners(world)["members"]]


def reads(world, topic="orders"):
    return client_activity.topic_reads(world.controls, topic, []).reads


def connection(world):
    (found,) = client_activity.connections(world.controls)
    return found


def produce(world, count):
    for _ in range(count):
        world.kafka.produce("orders", "tea")


def join(client):
    joined = client.send(ApiKey.JOIN_GROUP, JOIN, 2)
    return {"group_id": "shop", "member_id": joined.member_id, "generation_id": joined.generation_id}


def list_offsets(client, timestamp):
    topics = [{"name": "orders", "partitions": [{"partition_index": 0, "timestamp": timestamp}]}]
    client.send(ApiKey.LIST_OFFSETS, {"replica_id": -1, "topics": topics})


def fetch_parcels(client, *indexes):
    client.fetch(None, topics=[{"topic_id": "parcels", "partitions": [{"partition": index} for index in indexes]}])


@pytest.mark.slow
@pytest.mark.parametrize("order", list(permutations(range(3))), ids=str)
def test_a_member_is_kept_while_any_of_its_connections_is_open(world, order):
    clients = [world.connect() for _ in order]
    member = join(clients[0])
    clients[1].send(ApiKey.HEARTBEAT, member)
    clients[2].send(ApiKey.OFFSET_COMMIT, {"group_id": "shop", "member_id": member["member_id"], "topics": []})
    for index in order:
        assert presences(world) == ["connected"]
        clients[index].close()
        client_activity.remove_departed(world.controls)
    assert presences(world) == []


@pytest.mark.quick_sample(one_in=2)
@pytest.mark.parametrize(("is_error_last", "expected"), [(True, "unknown"), (False, "departed")])
def test_the_most_recently_used_connection_decides_once_all_are_closed(world, is_error_last, expected):
    redirected, healthy = world.connect("redirected"), world.connect()
    member = join(redirected)
    world.controls[0].call("faults/add", api="heartbeat", client_id="redirected", error="NOT_COORDINATOR")
    for client in (healthy, redirected) if is_error_last else (redirected, healthy):
        client.send(ApiKey.HEARTBEAT, member)
    redirected.close()
    healthy.close()
    assert presences(world) == [expected]


@pytest.mark.slow
def test_adding_partitions_uses_a_transactional_id(world):
    fields = {"transactional_id": "billing", "producer_id": 1, "producer_epoch": 0, "topics": []}
    world.connect().send(ApiKey.ADD_PARTITIONS_TO_TXN, {f"v3_and_below_{name}": fields[name] for name in fields})
    assert owners(world)["in_use"] == ["billing"]


@pytest.mark.slow
def test_reads_span_from_the_lowest_served_offset_to_the_last_high_watermark(world):
    produce(world, 3)
    for offset, expected in (3, (-1, -1)), (1, (1, 4)), (2, (1, 5)), (0, (0, 6)), (2, (0, 7)), (8, (0, 7)):
        world.connect().fetch(offset)
        assert [(found.first_offset, found.end_offset) for found in reads(world)] == [expected]
        produce(world, 1)


@pytest.mark.slow
def test_a_connection_shows_the_time_since_its_first_records(world):
    produce(world, 2)
    client = world.connect()
    client.fetch(2)
    assert connection(world).receiving_s == {}
    for offset in 0, 1:
        client.fetch(offset)
        world.pause(10)
    assert 20 <= connection(world).receiving_s["orders"] < 21


@pytest.mark.slow
def test_only_records_that_are_new_to_a_connection_renew_the_time_of_a_read(world):
    produce(world, 2)
    first, second = world.connect(), world.connect()
    steps = (first, 0, True), (first, 0, False), (first, 1, True), (first, 0, False), (first, 2, False)
    for client, offset, is_new in (*steps, (second, 0, True)):
        world.pause(1)
        client.fetch(offset)
        assert (reads(world)[0].age_s < 1) == is_new


@pytest.mark.slow
@pytest.mark.parametrize(
    ("received", "timestamp", "offset", "expected"),
    [
        (0, LATEST, 3, (3, [0, 3])),
        (1, LATEST, 3, (3, [1, 3])),
        (3, LATEST, 3, (3, None)),
        (0, LATEST, 2, (3, None)),
        (0, EARLIEST, 0, (-1, None)),
    ],
)
def test_a_client_skips_the_unread_records_before_the_end_offset(world, received, timestamp, offset, expected):
    client = world.connect()
    produce(world, received)
    client.fetch(0)
    produce(world, 3 - received)
    list_offsets(client, timestamp)
    client.fetch(offset)
    assert [(found.latest_offset, found.skipped) for found in reads(world)] == [expected]


@pytest.mark.slow
def test_failed_and_delayed_requests_give_no_position(world):
    client = world.connect()
    world.controls[0].call("faults/add", api="list_offsets", error="NOT_LEADER_OR_FOLLOWER")
    list_offsets(client, LATEST)
    world.controls[0].call("faults/add", api="fetch", delay=5)
    client.start_fetch(0)
    assert (connection(world).positions, reads(world)) == (set(), [])


@pytest.mark.slow
def test_a_rejected_fetch_of_a_session_is_not_current(world):
    client = world.connect()
    session_id = client.fetch(0, session_epoch=0).session_id
    assert client.fetch(0, session_id=session_id, session_epoch=9).error_code == ErrorCode.INVALID_FETCH_SESSION_EPOCH
    assert (connection(world).fetches, connection(world).current) == (2, set())


@pytest.mark.slow
def test_the_requests_of_the_test_kit_are_not_reads(world):
    client = world.connect("blumfeld-testing")
    list_offsets(client, LATEST)
    client.fetch(0)
    client.send(ApiKey.OFFSET_FETCH, {"group_id": "shop", "topics": None})
    assert client_activity.topic_reads(world.controls, "orders", ["shop"]) == ([], {"shop": set()}, {})


@pytest.mark.slow
def test_the_least_recently_fetched_partition_is_dropped_first(world, monkeypatch):
    monkeypatch.setattr(client_tracker, "MAX_POSITIONS", 2)
    monkeypatch.setattr(client_tracker, "MAX_PARTITIONS", 2)
    world.kafka.topic("parcels", partitions=3)
    client = world.connect()
    for index in 0, 1, 0, 2:
        fetch_parcels(client, index)
    assert connection(world).positions == {("parcels", 0), ("parcels", 2)}
    assert connection(world).current == {("parcels", 2)}
    assert sorted(found.partition for found in reads(world, "parcels")) == [0, 2]


def test_a_share_session_keeps_a_partition_until_it_is_forgotten_or_the_session_restarts(world):
    world.kafka.topic("parcels", partitions=2)
    client, member = world.connect(), {"group_id": "shop", "member_id": "AAAAAAAAAAAAAAAAAAAAAQ"}
    client.send(ApiKey.SHARE_GROUP_HEARTBEAT, member | {"member_epoch": 0, "subscribed_topic_names": ["parcels"]}, 1)
    world.pause(1)
    steps = (0, [0], [], {0}), (1, [1], [], {0, 1}), (2, [], [0], {1}), (0, [0], [], {0})
    for epoch, added, forgotten, expected in steps:
        fields = {
            "share_session_epoch": epoch,
            "topics": [{"topic_id": "parcels", "partitions": [{"partition_index": index} for index in added]}],
            "forgotten_topics_data": [{"topic_id": "parcels", "partitions": forgotten}],
        }
        client.send(ApiKey.SHARE_FETCH, member | fields | {"max_records": 1, "min_bytes": 1, "max_wait_ms": 100}, 1)
        assert {index for _, index in connection(world).positions} == expected
    assert (connection(world).fetches, connection(world).receiving_s) == (len(steps), {})
    world.kafka.produce("parcels", "tea", partition=0)
    client.send(ApiKey.SHARE_FETCH, member | fields | {"max_records": 1, "max_bytes": 1000, "max_wait_ms": 100}, 1)
    assert list(connection(world).receiving_s) == ["parcels"]


@pytest.mark.slow
def test_records_from_before_the_tracking_are_untracked(world):
    produce(world, 2)
    world.restart()
    produce(world, 1)
    assert client_activity.topic_reads(world.controls, "orders", []).untracked == {0: 2}


@pytest.mark.slow
def test_an_owner_does_not_accumulate_requests_or_closed_connections(world):
    member = join(world.connect())
    for _ in range(3):
        client = world.connect()
        client.send(ApiKey.HEARTBEAT, member)
        client.send(ApiKey.HEARTBEAT, member)
        client.close()
    tracker = world.controls[0]._node.component(FaultInjector).log(RequestLog).tracker
    assert [owner.presence for owner in tracker._owners["shop", member["member_id"]]] == ["connected", "departed"]
