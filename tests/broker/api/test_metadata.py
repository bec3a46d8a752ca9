"""Tests for Metadata: broker addresses, topic errors and automatic topic creation."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from blumfeld.broker.api.metadata import metadata
from blumfeld.broker.metadata.recently_fenced import GRACE_PERIOD_S
from blumfeld.broker.metadata.response_cache import MAX_INLINE_PARTITIONS
from blumfeld.cluster.replica.purgatory import Purgatory
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.broker_registration import BrokerRegistrationRequest
from blumfeld.protocol.messages.metadata import MetadataRequest
from tests.broker.api.admin_harness import Admin
from tests.cluster.controller.harness import CLUSTER_ID, uuid
from tests.helpers.waiting import until

pytestmark = pytest.mark.usefixtures("virtual_time")


@pytest.fixture
def admin() -> Admin:
    return Admin().with_brokers(1, 2, racks={1: "a"})


def named(*names: str, **changes: Any) -> MetadataRequest:
    return MetadataRequest(topics=[MetadataRequest.Topic(name=name) for name in names], **changes)


async def test_broker_addresses_follow_the_client_connection(admin: Admin) -> None:
    response = await admin.call(metadata, named())
    assert [(b.node_id, b.host, b.port, b.rack) for b in response.brokers] == [
        (1, "localhost", 19092, "a"),  # the address that the client connected to
        (2, "localhost", 9002, None),  # the same machine, its own port
    ]
    assert (response.cluster_id, response.controller_id) == (CLUSTER_ID, 1)


async def test_advertised_listeners_override_the_connection_address() -> None:
    admin = Admin(properties={"advertised.listeners": "PLAINTEXT://example.org:1234"}).with_brokers(1, 2)
    response = await admin.call(metadata, named())
    assert [(b.host, b.port) for b in response.brokers] == [("localhost", 9001), ("localhost", 9002)]


async def test_a_broker_on_another_machine_keeps_its_own_host(admin: Admin) -> None:
    elsewhere = [
        BrokerRegistrationRequest.Listener(name="PLAINTEXT", host="far.example.org", port=9092, security_protocol=0)
    ]
    admin.with_brokers(3, listeners=elsewhere)
    response = await admin.call(metadata, named())
    assert [(b.host, b.port) for b in response.brokers][2] == ("far.example.org", 9092)


async def test_fenced_brokers_and_brokers_without_the_listener_are_omitted(admin: Admin) -> None:
    admin.controller.fence(2)
    admin.catch_up()
    admin.clock.advance(GRACE_PERIOD_S)
    assert [b.node_id for b in (await admin.call(metadata, named())).brokers] == [1]
    admin.listener = "EXTERNAL"
    response = await admin.call(metadata, named())
    assert (response.brokers, response.controller_id) == ([], -1)


async def test_recently_fenced_broker_is_still_listed(admin: Admin) -> None:
    admin.with_topic("orders", assignments=[[2, 1]])
    admin.controller.fence(2)
    admin.catch_up()
    response = await admin.call(metadata, named("orders"))
    [partition] = response.topics[0].partitions
    assert (partition.leader_id, partition.offline_replicas, response.controller_id) == (1, [2], 1)
    assert [(b.node_id, b.port) for b in response.brokers] == [(1, 19092), (2, 9002)]


async def test_each_fenced_broker_is_listed_for_its_own_grace_period() -> None:
    admin = Admin().with_brokers(5, 4, 3, 2, 1)
    for fenced, listed in (([4], [1, 2, 3, 4, 5]), ([3, 2], [1, 2, 3, 5]), ([], [1, 5])):
        for broker_id in fenced:
            admin.controller.fence(broker_id)
        admin.catch_up()
        admin.clock.advance(GRACE_PERIOD_S * 0.6)
        assert [broker.node_id for broker in (await admin.call(metadata, named())).brokers] == listed


async def test_one_topic_id_before_version_12_fails_all_topics(admin: Admin) -> None:
    request = named("a", "b")
    request.topics[1].topic_id = uuid(7)
    response = await admin.call(metadata, request, 11)
    assert {topic.name: topic.error_code for topic in response.topics} == dict.fromkeys("ab", ErrorCode.INVALID_REQUEST)


async def test_new_broker_incarnation_is_omitted_until_unfenced(admin: Admin) -> None:
    admin.controller.fence(2)
    admin.catch_up()
    admin.controller.now += 60  # Expire the broker session.
    assert admin.controller.register(2, incarnation=uuid(77)).error_code == ErrorCode.NONE
    admin.catch_up()
    assert [b.node_id for b in (await admin.call(metadata, named())).brokers] == [1]
    admin.controller.unfence(2)
    admin.catch_up()
    assert [b.node_id for b in (await admin.call(metadata, named())).brokers] == [1, 2]


async def test_topic_is_described_by_name(admin: Admin) -> None:
    admin.with_topic("orders", assignments=[[1, 2], [2, 1]])
    response = await admin.call(metadata, named("orders"))
    [topic] = response.topics
    assert (topic.error_code, topic.name, topic.is_internal) == (ErrorCode.NONE, "orders", False)
    assert topic.topic_id == admin.controller.topic_id("orders")
    assert [
        (p.partition_index, p.leader_id, p.leader_epoch, p.replica_nodes, p.isr_nodes) for p in topic.partitions
    ] == [
        (0, 1, 0, [1, 2], [1, 2]),
        (1, 2, 0, [2, 1], [2, 1]),
    ]
    assert topic.topic_authorized_operations == -(2**31)


async def test_topics_are_described_by_id(admin: Admin) -> None:
    admin.with_topic("orders", 1, 1)
    known, unknown = admin.controller.topic_id("orders"), uuid(5)
    wanted = [MetadataRequest.Topic(topic_id=topic_id, name=None) for topic_id in (known, unknown)]
    response = await admin.call(metadata, MetadataRequest(topics=wanted))
    assert [(t.error_code, t.name, t.topic_id) for t in response.topics] == [
        (ErrorCode.NONE, "orders", known),
        (ErrorCode.UNKNOWN_TOPIC_ID, None, unknown),
    ]


@pytest.mark.parametrize(("version", "topics"), [(0, []), (1, None), (13, None)])
async def test_all_topics_can_be_requested(admin: Admin, version: int, topics: Any) -> None:
    admin.with_topic("orders", 1, 1).with_topic("users", 1, 1)
    response = await admin.call(metadata, MetadataRequest(topics=topics), version)
    assert sorted(t.name for t in response.topics) == ["orders", "users"]
    if version > 0:
        assert (await admin.call(metadata, MetadataRequest(topics=[]), version)).topics == []


@pytest.mark.parametrize("version", [10, 11])
async def test_topic_ids_and_null_names_are_rejected_before_version_12(admin: Admin, version: int) -> None:
    for topic in (MetadataRequest.Topic(name=None), MetadataRequest.Topic(name="orders", topic_id=uuid(5))):
        response = await admin.call(metadata, MetadataRequest(topics=[topic]), version)
        assert [t.error_code for t in response.topics] == [ErrorCode.INVALID_REQUEST]


async def test_partitions_report_a_missing_leader_or_listener(admin: Admin) -> None:
    admin.with_topic("pairs", assignments=[[1, 2]]).with_topic("single", assignments=[[2]])
    admin.controller.fence(2)
    admin.catch_up()
    first, second = [t.partitions[0] for t in (await admin.call(metadata, named("pairs", "single"))).topics]
    assert (first.error_code, first.leader_id, first.offline_replicas) == (ErrorCode.NONE, 1, [2])
    assert (second.error_code, second.leader_id) == (ErrorCode.LEADER_NOT_AVAILABLE, -1)
    assert (second.isr_nodes, second.offline_replicas) == ([2], [2])
    admin.listener = "EXTERNAL"
    [partition] = (await admin.call(metadata, named("pairs"))).topics[0].partitions
    assert (partition.error_code, partition.leader_id) == (ErrorCode.LISTENER_NOT_FOUND, -1)
    [partition] = (await admin.call(metadata, named("pairs"), 5)).topics[0].partitions
    assert partition.error_code == ErrorCode.LEADER_NOT_AVAILABLE


async def test_version_0_reports_replica_not_available(admin: Admin) -> None:
    admin.with_topic("orders", assignments=[[1, 2]])
    admin.controller.fence(2)
    admin.catch_up()
    [partition] = (await admin.call(metadata, named("orders"), 0)).topics[0].partitions
    assert (partition.error_code, partition.replica_nodes) == (ErrorCode.REPLICA_NOT_AVAILABLE, [1])


async def test_authorized_operations_are_returned_on_request(admin: Admin) -> None:
    admin.with_topic("orders", 1, 1)
    request = named("orders", include_topic_authorized_operations=True)
    assert (await admin.call(metadata, request)).topics[0].topic_authorized_operations == 3576
    request = named(include_cluster_authorized_operations=True)
    assert (await admin.call(metadata, request, 8)).cluster_authorized_operations == 8096


# Automatic creation


async def test_auto_created_topic_is_described_in_the_same_response(admin: Admin) -> None:
    response = await admin.call(metadata, named("new", allow_auto_topic_creation=True))
    [topic] = response.topics
    assert (topic.error_code, topic.name) == (ErrorCode.NONE, "new")
    assert topic.partitions[0].leader_id in {1, 2}


async def test_auto_creation_uses_the_configured_broker_defaults() -> None:
    admin = Admin(properties={"num.partitions": "3", "default.replication.factor": "2"}).with_brokers(1, 2)
    [topic] = (await admin.call(metadata, named("new"))).topics
    assert [len(p.replica_nodes) for p in topic.partitions] == [2, 2, 2]
    [request] = admin.channel.requests
    assert request.topics[0].num_partitions == 3  # type: ignore[attr-defined]


@pytest.mark.parametrize("reason", ["client", "broker"])
async def test_client_or_broker_can_disable_auto_creation(reason: str) -> None:
    properties = {"auto.create.topics.enable": "false"} if reason == "broker" else {}
    admin = Admin(properties=properties).with_brokers(1)
    response = await admin.call(metadata, named("new", allow_auto_topic_creation=reason == "broker"))
    assert [t.error_code for t in response.topics] == [ErrorCode.UNKNOWN_TOPIC_OR_PARTITION]
    assert admin.channel.requests == []


async def test_invalid_topic_name_is_not_auto_created(admin: Admin) -> None:
    response = await admin.call(metadata, named("a b", "new"))
    assert [(t.name, t.error_code) for t in response.topics] == [
        ("a b", ErrorCode.INVALID_TOPIC_EXCEPTION),
        ("new", ErrorCode.NONE),
    ]


async def test_response_waits_until_the_broker_sees_the_new_topic(admin: Admin) -> None:
    admin.behind = True
    pending = asyncio.ensure_future(admin.call(metadata, named("new")))
    await asyncio.sleep(0.02)
    assert not pending.done()
    admin.catch_up()
    assert (await pending).topics[0].error_code == ErrorCode.NONE


async def test_without_a_controller_the_topic_stays_unknown(admin: Admin) -> None:
    admin.channel.is_available = False
    response = await admin.call(metadata, named("new"))
    assert [t.error_code for t in response.topics] == [ErrorCode.UNKNOWN_TOPIC_OR_PARTITION]


async def test_topic_stays_unknown_if_auto_creation_fails(admin: Admin) -> None:
    admin.broker.static_config = Admin(properties={"default.replication.factor": "5"}).broker.static_config
    response = await admin.call(metadata, named("new"))
    assert [t.error_code for t in response.topics] == [ErrorCode.UNKNOWN_TOPIC_OR_PARTITION]


async def test_offsets_topic_is_created_by_the_group_coordinator(admin: Admin) -> None:
    response = await admin.call(metadata, named("__consumer_offsets"))
    assert (response.topics[0].is_internal, admin.groups.topic.wanted, admin.channel.requests) == (True, 1, [])


# Unreachable leaders


async def test_response_waits_for_the_successor_of_an_unreachable_leader(admin: Admin) -> None:
    admin.with_topic("orders", assignments=[[2, 1]]).with_topic("users", assignments=[[1, 2], [2, 1]])
    admin.replicas.membership.unreachable.add(2)
    pending = asyncio.ensure_future(admin.call(metadata, named("orders", "users")))
    await asyncio.sleep(0.03)
    assert not pending.done()
    admin.controller.fence(2)
    admin.catch_up()
    response = await pending
    assert [[p.leader_id for p in topic.partitions] for topic in response.topics] == [[1], [1, 1]]


async def test_successor_wait_is_bounded_and_only_for_affected_topics(
    admin: Admin, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blumfeld.broker.api.metadata.ELECTION_WAIT_MS", 20)
    admin.with_topic("orders", assignments=[[2, 1]]).with_topic("users", assignments=[[1]])
    admin.replicas.membership.unreachable.add(2)
    assert (await admin.call(metadata, named("users"))).topics[0].partitions[0].leader_id == 1
    assert (await admin.call(metadata, named("orders"))).topics[0].partitions[0].leader_id == 2


async def test_successor_wait_is_extended_while_elections_continue(admin: Admin) -> None:
    """The partitions of a broker that led thousands of them get new leaders in several batches."""
    admin.broker.purgatory = purgatory = Purgatory(admin.clock)
    admin.with_topic("orders", assignments=[[2, 1]])
    admin.replicas.membership.unreachable.add(2)
    pending = asyncio.ensure_future(admin.call(metadata, named("orders")))
    for elected in (True, True, False):
        await until(lambda: len(purgatory), interval_s=0)
        if elected:
            admin.with_topic(f"other-{admin.clock.monotonic()}", assignments=[[1]])
        admin.clock.advance(0.5)
        purgatory.expire()
        assert not len(purgatory)
    assert (await pending).topics[0].partitions[0].leader_id == 2


async def test_large_response_matches_individual_responses(admin: Admin) -> None:
    names = [f"topic-{n}" for n in range(MAX_INLINE_PARTITIONS)]
    for name in names:
        admin.with_topic(name, 1, 1)
    response = await admin.call(metadata, named(*names))
    assert response.topics == [(await admin.call(metadata, named(name))).topics[0] for name in names]


async def test_all_missing_topics_with_valid_names_are_created(admin: Admin) -> None:
    admin.with_topic("old", 1, 1)
    response = await admin.call(metadata, named("old", "not valid", "a", "b"))
    assert [topic.name for topic in response.topics if topic.partitions] == ["old", "a", "b"]
