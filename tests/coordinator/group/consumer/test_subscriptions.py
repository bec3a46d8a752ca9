"""Members of a consumer group that subscribe to several topics."""

import pytest

from blumfeld.coordinator.group.consumer import protocol
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.consumer_protocol import ConsumerProtocolSubscription
from blumfeld.protocol.messages.coordinator_log import encode_versioned
from tests.coordinator.group.consumer.classic import ClassicConsumer
from tests.coordinator.group.consumer.members import Member, settle
from tests.coordinator.group.harness import SESSION_MS, FakeTopics, GroupHarness, subscription

ASSIGNMENT_INTERVAL_MS = 1_000
TOPICS = list("hgfedcba")


@pytest.fixture
def world():
    return GroupHarness(topics=FakeTopics(**dict.fromkeys(TOPICS, 2)))


def described(world):
    return {member.member_id: member for member in world.machine.consumer.describe("g").members}


def by_name(assignment):
    return {topic.topic_name: sorted(topic.partitions) for topic in assignment.topic_partitions}


def whole(topics):
    return {name: [0, 1] for name in topics}


def test_unsubscribed_topics_are_revoked_before_the_next_assignment(world):
    ada = Member(world, "ada", *"abcd")
    ada.join()
    ada.heartbeat(subscribed_topic_names=["a", "c"])
    assert ada.assignment == whole("ac")
    assert by_name(described(world)["ada"].assignment) == whole("abcd"), "the revocation is not acknowledged"
    ada.heartbeat()
    assert by_name(described(world)["ada"].assignment) == whole("ac")


def test_revocation_lasts_while_the_member_reports_any_revoked_partition(world):
    ada, bob = (Member(world, name, "a", "b", assignor="range") for name in ("ada", "bob"))
    ada.join()
    world.advance(ASSIGNMENT_INTERVAL_MS)
    bob.join()
    ada.heartbeat()
    assert ada.assignment == {"a": [0], "b": [0]}
    last_topic = ada.owned[world.topics.topic("b").id]
    last_topic.append(1)
    settle(ada, bob)
    assert bob.assignment == {}

    last_topic.remove(1)
    settle(ada, bob)
    assert bob.assignment == {"a": [1], "b": [1]}

    last_topic.append(1)
    ada.heartbeat(member_epoch=ada.epoch - 1).assert_error(ErrorCode.FENCED_MEMBER_EPOCH)


def test_absent_static_member_keeps_the_partitions_of_all_topics(world):
    ada = Member(world, "ada", "a", "b", instance_id="one")
    ada.join()
    ada.leave(-2)
    assert by_name(described(world)["ada"].assignment) == whole("ab")


def test_group_uses_the_assignor_that_most_members_prefer(world):
    members = [Member(world, name, "a", "b", assignor="uniform") for name in ("ada", "bob", "eve")]
    members[1].assignor = "range"
    for member in members:
        member.join()
    world.advance(ASSIGNMENT_INTERVAL_MS)
    settle(*members)
    assert world.machine.consumer.describe("g").assignor_name == "uniform"
    assert all(member.assignment for member in members)

    world.advance(ASSIGNMENT_INTERVAL_MS)
    members[2].heartbeat(server_assignor="range")
    settle(*members)
    assert world.machine.consumer.describe("g").assignor_name == "range"
    assert [member.assignment for member in members] == [{"a": [0], "b": [0]}, {"a": [1], "b": [1]}, {}]


def test_upgrade_keeps_the_topics_and_the_session_of_each_classic_member(world):
    classic = [ClassicConsumer(world, "ada", *TOPICS[:6]), ClassicConsumer(world, "bob", *TOPICS[6:])]
    for _ in range(6):
        for consumer in classic:
            consumer.step()
        world.settle()
    eve = Member(world, "eve", regex="nothing")
    eve.join().ok()
    assert eve.epoch == classic[0].generation, "all partitions are assigned, so no rebalance is needed"
    for consumer in classic:
        member = described(world)[consumer.member_id]
        assert member.subscribed_topic_names == sorted(consumer.topics)
        assert by_name(member.assignment) == by_name(member.target_assignment) == whole(consumer.topics)
        synced = world.sync(consumer.member_id, consumer.generation).ok()
        assert protocol.assigned_topics(synced.assignment) == set(consumer.topics)

    world.advance(SESSION_MS)
    assert list(described(world)) == ["eve"]


def join_cooperatively(world, topics, owned):
    parts = [ConsumerProtocolSubscription.TopicPartition(topic=name, partitions=[0, 1]) for name in owned]
    metadata = encode_versioned(ConsumerProtocolSubscription(topics=list(topics), owned_partitions=parts), 1)
    world.advance(ASSIGNMENT_INTERVAL_MS)
    return world.join(member_id="old", protocols=(("cooperative-sticky", metadata),)).ok()


def test_cooperative_classic_member_holds_a_topic_until_it_rejoins_without_it(world):
    ada = Member(world, "ada", "c")
    ada.join()
    join_cooperatively(world, "ab", owned="")
    ada.heartbeat(subscribed_topic_names=["b", "c"])
    join_cooperatively(world, "a", owned="ab")
    settle(ada)
    assert ada.assignment == whole("c")
    join_cooperatively(world, "a", owned="a")
    settle(ada)
    assert ada.assignment == whole("bc")


def test_classic_member_that_rejoins_with_the_same_topics_keeps_its_generation(world):
    Member(world, "ada", "nothing").join()
    first = join_cooperatively(world, TOPICS, owned="")
    assert join_cooperatively(world, TOPICS[::-1], owned=TOPICS).generation_id == first.generation_id


@pytest.mark.parametrize("kind", ["classic", "consumer"])
@pytest.mark.parametrize(("fallback", "is_accepted"), [("sticky", True), ("range", False)])
def test_classic_member_needs_one_protocol_that_all_others_support(world, kind, fallback, is_accepted):
    def join(*names):
        return world.join(version=3, protocols=tuple((name, subscription("a")) for name in names))

    if kind == "consumer":
        Member(world, "ada").join()
    join("range", "sticky")
    join("roundrobin", "sticky")
    last = join("custom", fallback)
    world.settle()
    last.assert_error(ErrorCode.NONE if is_accepted else ErrorCode.INCONSISTENT_GROUP_PROTOCOL)
