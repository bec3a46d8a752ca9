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


def classic_group(world, *assignments, is_static=False):
    """Create a stable classic group with one member for each assignment, and return the members."""
    members = [world.consumer(str(n), instance_id=str(n) if is_static else None) for n in range(len(assignments))]
    for member in members:
        member.join()
    world.settle()
    encoded = {}
    for member, assignment in zip(members, assignments, strict=True):
        target = {world.topics.topic(name).id: partitions for name, partitions in assignment.items()}
        encoded[member.apply_join_response().member_id] = protocol.assignment(world.topics, target, subscription())
    members[0].sync(encoded).ok()
    return members


def join_cooperatively(world, topics, owned):
    parts = [ConsumerProtocolSubscription.TopicPartition(topic=name, partitions=[0, 1]) for name in owned]
    metadata = encode_versioned(ConsumerProtocolSubscription(topics=list(topics), owned_partitions=parts), 1)
    world.advance(ASSIGNMENT_INTERVAL_MS)
    return world.join(member_id="old", protocols=(("cooperative-sticky", metadata),)).ok()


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


def test_upgrade_keeps_the_topics_of_each_classic_member(world):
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


def test_sessions_of_all_classic_members_continue_after_an_upgrade(world):
    classic_group(world, {"a": [0]}, {"a": [1]})
    Member(world, "eve").join().ok()
    world.advance(SESSION_MS)
    assert list(described(world)) == ["eve"]


def test_sessions_of_all_classic_members_continue_after_a_downgrade(world):
    first, *_ = classic_group(world, {"a": [0]}, {"a": [1]}, {})
    Member(world, "eve").join().ok()
    world.remove("eve", first.member_id).ok()
    assert world.state() == "PreparingRebalance"
    world.advance(SESSION_MS)
    assert world.state() == "Empty"


def test_upgrade_gives_a_partition_of_several_members_to_the_first(world):
    classic_group(world, whole("ab"), whole("c"), whole("abcd"))
    Member(world, "eve").join().ok()
    assert [by_name(m.assignment) for m in described(world).values()] == [whole("ab"), whole("c"), whole("d"), {}]


def test_static_member_that_upgrades_the_group_leaves_the_others_in_it(world):
    _, other = classic_group(world, whole("a"), whole("b"), is_static=True)
    Member(world, "eve", "a", instance_id="0").join().ok()
    assert described(world).keys() == {other.member_id, "eve"}


@pytest.mark.parametrize(("has_all_partitions", "state"), [(True, "Stable"), (False, "PreparingRebalance")])
def test_static_member_downgrades_without_a_rebalance_only_if_it_has_its_whole_target(world, has_all_partitions, state):
    ada = Member(world, "ada", "a", "b", instance_id="ada")
    ada.join()
    join_cooperatively(world, "c", owned="")
    if not has_all_partitions:
        world.topics.put("b", 3)
        join_cooperatively(world, "c", owned="c")
    world.join(instance_id="ada", protocols=(("cooperative-sticky", subscription("a", "b")),)).ok()
    assert world.state() == state


def test_classic_member_rejoins_once_the_last_of_its_partitions_is_released(world):
    ada, bob = (Member(world, name, "b", assignor="range") for name in ("ada", "bob"))
    bob.join()
    ada.join()
    world.advance(ASSIGNMENT_INTERVAL_MS)
    settle(ada, bob)
    ada.leave()
    bob.heartbeat(subscribed_topic_names=["c"])
    generation = join_cooperatively(world, "ab", owned="").generation_id
    world.heartbeat("old", generation).ok()
    bob.heartbeat()  # This acknowledges the revocation of partition 1.
    world.heartbeat("old", generation).assert_error(ErrorCode.REBALANCE_IN_PROGRESS)


def test_members_that_leave_together_take_their_topics_with_them(world):
    *_, eve = members = [Member(world, name, name[0]) for name in ("ada", "bob", "eve")]
    for member in members:
        member.join()
    world.remove("ada", "bob").ok()
    assert list(described(world)) == ["eve"]
    assert "member bob was removed" in world.config.causes.of("g")[-1].why
    eve.world = world.restarted()
    eve.heartbeat().ok()
    assert eve.world.machine.modern["g"].epoch == world.machine.modern["g"].epoch, "the metadata hash was current"


def test_topics_are_assigned_in_the_order_of_their_names(world):
    """The order of a set would differ from one coordinator to the next."""
    ada = Member(world, "ada", *TOPICS)
    ada.join()
    assert list(ada.assignment) == sorted(TOPICS)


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
