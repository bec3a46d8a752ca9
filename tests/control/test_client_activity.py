"""Tests what the brokers know about their clients, and what they remove after a client has departed."""

import pytest

from blumfeld.control import client_activity
from blumfeld.control.client import Control
from blumfeld.control.injection import client_tracker
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey
from tests.helpers.tracked_cluster import JOIN, tracked_cluster

pytestmark = pytest.mark.slow

HEARTBEAT = {"group_id": "shop", "member_id": "AAAAAAAAAAAAAAAAAAAAAQ", "member_epoch": 0}
TOPOLOGY = {"subtopologies": [{"subtopology_id": "0", "source_topics": ["orders"]}]}
NO_TASKS = {"active_tasks": [], "standby_tasks": [], "warmup_tasks": []}
JOINS = {
    "classic": (ApiKey.JOIN_GROUP, JOIN, 2),
    "static": (ApiKey.JOIN_GROUP, JOIN | {"group_instance_id": "till-1"}, 5),
    "pending": (ApiKey.JOIN_GROUP, JOIN, 5),
    "consumer": (
        ApiKey.CONSUMER_GROUP_HEARTBEAT,
        HEARTBEAT | {"rebalance_timeout_ms": 1000, "subscribed_topic_names": ["orders"], "topic_partitions": []},
        1,
    ),
    "share": (ApiKey.SHARE_GROUP_HEARTBEAT, HEARTBEAT | {"subscribed_topic_names": ["orders"]}, 1),
    "streams": (
        ApiKey.STREAMS_GROUP_HEARTBEAT,
        HEARTBEAT | NO_TASKS | {"rebalance_timeout_ms": 1000, "topology": TOPOLOGY, "process_id": "p"},
        0,
    ),
}


@pytest.fixture
def world():
    with tracked_cluster() as found:
        yield found


def positions(world, **options):
    return [sorted(found.positions) for found in client_activity.connections(world.controls, **options)]


@pytest.mark.parametrize("version", [4, 12, 16])
@pytest.mark.parametrize(("offset", "expected"), [(0, [("orders", 0)]), (1, [("orders", 0)]), (2, [])])
def test_a_fetch_has_a_position_unless_its_offset_is_out_of_range(world, version, offset, expected):
    world.kafka.produce("orders", "tea")
    world.connect().start_fetch(offset, version=version)  # at offset 1, it waits for records
    assert positions(world) == [expected]


def test_a_session_keeps_its_positions_until_an_error_or_the_end_of_the_topic(world):
    client = world.connect()
    session_id = client.fetch(0, session_epoch=0).session_id
    client.fetch(None, session_id=session_id, session_epoch=1)
    assert client_activity.connections(world.controls)[0].current == {("orders", 0)}
    client.fetch(5, session_id=session_id, session_epoch=2)
    (found,) = client_activity.connections(world.controls)
    assert (found.positions, found.reads, found.errors) == (set(), ["orders"], ["FETCH: OFFSET_OUT_OF_RANGE"])
    client.fetch(0, session_id=session_id, session_epoch=3)
    assert positions(world) == [[("orders", 0)]]
    world.kafka.delete_topic("orders")
    world.kafka.topic("orders")
    assert positions(world) == [[]]


def test_a_share_fetch_has_a_position_once_the_start_offset_is_chosen(world):
    client = world.connect()
    client.send(*JOINS["share"])
    world.pause(1)
    topics = [{"topic_id": "orders", "partitions": [{"partition_index": 0}]}]
    fields = {"group_id": "shop", "member_id": HEARTBEAT["member_id"], "max_wait_ms": 500, "topics": topics}
    client.send(ApiKey.SHARE_FETCH, fields | {"max_records": 0}, 1)
    assert positions(world) == [[]]
    client.start(ApiKey.SHARE_FETCH, fields | {"share_session_epoch": 1, "max_records": 1, "min_bytes": 1}, 1)
    assert positions(world) == [[("orders", 0)]]


def test_a_mark_separates_connections_also_across_a_restart(world):
    world.connect("earlier").fetch(0)
    mark = client_activity.start_tracking(world.controls)
    later = world.connect("later")
    later.fetch(0)
    later.close()
    (found,) = client_activity.connections(world.controls, after=mark)
    assert (found.client_id, found.is_open, found.positions) == ("later", False, set())
    assert [found.client_id for found in client_activity.connections(world.controls)] == ["earlier"]
    world.restart()
    world.connect().fetch(0)
    assert positions(world, after=mark) == [[("orders", 0)]]


def test_only_applications_count_as_clients_and_a_silent_broker_is_unknown(world):
    world.kafka.produce("orders", "tea")
    world.kafka.consume("orders")
    with_silent = [*world.controls, Control(None)]
    assert client_activity.has_had_clients(world.controls) is False
    assert client_activity.has_had_clients(with_silent) is None
    assert client_activity.connections(with_silent) is None
    assert "are unknown" in client_activity.remove_departed(with_silent)[0]
    client = world.connect()
    client.fetch(0)
    client.close()
    assert client_activity.has_had_clients(with_silent) is True


@pytest.mark.parametrize("kind", JOINS)
def test_a_member_is_removed_only_after_its_client_has_disconnected(world, kind):
    client = world.connect()
    assert client.send(*JOINS[kind]).error_code in (ErrorCode.NONE, ErrorCode.MEMBER_ID_REQUIRED)
    world.connect().fetch(0)  # another client with the same client ID
    (line,) = client_activity.remove_departed(world.controls)
    assert line.startswith("group shop still had a ")
    assert line.endswith("(its client is connected)")
    client.close()
    assert client_activity.remove_departed(world.controls) == []
    assert [group.members for group in world.kafka.groups()] == [0]


@pytest.mark.parametrize("kind", ["classic", "static"])
def test_a_member_whose_first_join_is_waiting_is_removed_at_once(world, kind):
    world.connect("live").send(*JOINS["classic"])
    killed = world.connect("killed")
    killed.start(*JOINS[kind])
    assert len(client_activity.remove_departed(world.controls)) == 2
    killed.close()
    (line,) = client_activity.remove_departed(world.controls)
    assert "client ID live" in line


@pytest.mark.parametrize("disturbance", [{"close": "request"}, {"drop": "reply"}, {"error": "NOT_COORDINATOR"}, None])
def test_a_member_stays_while_its_client_may_reconnect(world, disturbance):
    client = world.connect()
    joined = client.send(*JOINS["classic"])
    member = {"group_id": "shop", "member_id": joined.member_id, "generation_id": joined.generation_id}
    client.send(ApiKey.SYNC_GROUP, member | {"assignments": []}, 2)
    if disturbance is None:
        world.restart()
    else:
        world.controls[0].call("faults/add", api="heartbeat", times=1, **disturbance)
        client.start(ApiKey.HEARTBEAT, member, 2)
    client.close()
    (line,) = client_activity.remove_departed(world.controls)
    assert line.endswith("(its client may reconnect)")
    client = world.connect()
    assert client.send(ApiKey.HEARTBEAT, member, 2).error_code == ErrorCode.NONE
    client.close()
    assert client_activity.remove_departed(world.controls) == []


@pytest.mark.parametrize("brokers", [1, 3])
def test_a_transaction_is_aborted_once_all_its_connections_have_closed(brokers):
    with tracked_cluster(brokers) as world:
        coordinator = world.connect().send(ApiKey.FIND_COORDINATOR, {"key": "billing", "key_type": 1}).node_id
        first, second = world.connect(broker=coordinator), world.connect(broker=coordinator % brokers + 1)
        started = first.send(ApiKey.INIT_PRODUCER_ID, {"transactional_id": "billing", "transaction_timeout_ms": 60_000})
        producer = {"producer_id": started.producer_id, "producer_epoch": started.producer_epoch}
        fields = producer | {"transactional_id": "billing", "group_id": "shop"}
        assert first.send(ApiKey.ADD_OFFSETS_TO_TXN, fields).error_code == ErrorCode.NONE
        second.send(ApiKey.TXN_OFFSET_COMMIT, fields | {"topics": []}, 3)
        first.close()
        (line,) = client_activity.remove_departed(world.controls)
        assert line.startswith("transaction billing was still open on __consumer_offsets-0")
        second.close()
        assert client_activity.remove_departed(world.controls) == []
        assert [found.state for found in world.kafka.transactions()] == ["CompleteAbort"]


def test_nothing_to_remove_costs_one_request(world):
    world.connect().send(*JOINS["classic"])
    world.controls[0].calls.clear()
    client_activity.remove_departed(world.controls)
    assert world.controls[0].calls == ["clients/owners"]


def test_a_member_that_no_longer_fits_into_the_table_is_kept(world, monkeypatch):
    monkeypatch.setattr(client_tracker, "MAX_OWNED", 2)
    key, fields, version = JOINS["consumer"]
    for group in "abc":
        client = world.connect()
        client.send(key, fields | {"group_id": group}, version)
        client.close()
    assert client_activity.remove_departed(world.controls) == [
        "group a still had a member with the client ID shop (its client may reconnect)"
    ]


def test_only_the_latest_clients_of_a_partition_and_a_group_are_remembered(world, monkeypatch):
    monkeypatch.setattr(client_tracker, "MAX_CLIENTS", 2)
    for client_id in "abc":
        client = world.connect(client_id)
        client.fetch(0)
        client.send(ApiKey.OFFSET_FETCH, {"group_id": "shop", "topics": None})
    found = client_activity.topic_reads(world.controls, "orders", ["shop"])
    assert ([reads.client_id for reads in found.reads], found.group_clients) == (["b", "c"], {"shop": {"b", "c"}})
