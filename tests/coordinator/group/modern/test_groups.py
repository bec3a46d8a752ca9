"""Rules that hold for every group and member, when consumer, share and streams groups have one coordinator."""

from itertools import product

import pytest

from blumfeld.coordinator.group.config import SETTINGS
from blumfeld.coordinator.group.consumer import records as consumer_records
from blumfeld.coordinator.group.consumer.member import ConsumerMember
from blumfeld.coordinator.group.records import tombstone
from blumfeld.coordinator.group.share import records as share_records
from blumfeld.coordinator.group.share.group import ShareMember
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.offset_commit import OffsetCommitRequest
from tests.coordinator.group.consumer import members as consumer
from tests.coordinator.group.harness import GroupHarness
from tests.coordinator.group.share import members as share
from tests.coordinator.group.streams import members as streams

KINDS = ("consumer", "share", "streams")
NAMES = ("ada", "bob")
SESSION_MS = 45_000
TOPOLOGY = streams.topology(streams.subtopology("0", "orders"), streams.subtopology("1", "users"))


@pytest.fixture
def world():
    no_delays = {name: 0 for name in SETTINGS if name.endswith(("assignment.interval.ms", "delay.ms"))}
    return GroupHarness(settings={**SETTINGS, **no_delays})


def join(world, kind, name, group_id="g"):
    if kind == "share":
        member = share.Member(world, name, "orders", "users", group_id=group_id)
        member.heartbeat().ok()
        return member
    if kind == "consumer":
        member = consumer.Member(world, name, "orders", "users", group_id=group_id, assignor="range")
    else:
        member = streams.Member(world, name, TOPOLOGY, group_id=group_id)
    member.join().ok()
    return member


@pytest.fixture
def members(world):
    """Return the members of two groups of each type."""
    return [join(world, kind, name, f"{kind}-{number}") for kind, number, name in product(KINDS, (1, 2), NAMES)]


def test_all_sessions_expire_after_a_failover(world, members):
    world.stable("classic-1", *NAMES)
    world.stable("classic-2", *NAMES)
    loaded = world.restarted()
    assert loaded.machine.durable_state() == world.machine.durable_state()
    classic, _, modern = loaded.machine.durable_state()
    assert [len(stored_members) for *_, stored_members in classic.values()] == [2, 2]
    assert len(modern) == 6
    loaded.advance(SESSION_MS)
    assert [group.group_state for group in loaded.machine.list((), ())] == ["Empty"] * 8


def test_new_partition_bumps_the_epoch_of_every_group(world, members):
    groups = world.machine.modern.values()
    expected = {group.group_id: group.epoch + 1 for group in groups}
    world.topics.put("users", 3)
    for member in members:
        member.heartbeat().ok()
    assert {group.group_id: group.epoch for group in groups} == expected


@pytest.mark.parametrize("kind", KINDS)
def test_tombstones_of_a_group_cover_all_of_its_records(world, kind):
    for name in NAMES:
        join(world, kind, name)
    deleted = {record.key_bytes for record in world.machine.modern["g"].tombstones()}
    assert [record.key for record in world.log if record.key_bytes not in deleted] == []


@pytest.mark.parametrize("kind", KINDS)
def test_group_tombstone_cancels_the_timers_of_all_members(world, kind):
    ada, _ = (join(world, kind, name) for name in NAMES)
    ada.heartbeat().ok()  # This starts a revocation, except in a share group.
    world.write(tombstone(world.machine.modern["g"].GROUP_KEY(group_id="g")))
    for timer, name in product(("session", "rebalance"), NAMES):
        assert world.timers.left(kind, timer, "g", name) is None


@pytest.mark.parametrize("kind", ["consumer", "streams"])
def test_group_is_reconciling_until_its_last_member_has_reached_its_target(world, kind):
    ada, bob = (join(world, kind, name) for name in NAMES)
    for member in (ada, ada, bob):
        assert world.machine.modern["g"].state == "Reconciling"
        member.heartbeat().ok()
    assert world.machine.modern["g"].state == "Stable"


@pytest.mark.parametrize("kind", ["consumer", "streams"])
@pytest.mark.parametrize(("users", "error"), [([0], ErrorCode.NONE), ([0, 1], ErrorCode.STALE_MEMBER_EPOCH)])
def test_commit_with_an_old_epoch_needs_every_partition(world, kind, users, error):
    ada, _ = (join(world, kind, name) for name in NAMES)
    old_epoch = ada.epoch
    for _ in range(2):
        ada.heartbeat().ok()

    def topic(name, indexes):
        partition = OffsetCommitRequest.Topic.Partition
        partitions = [partition(partition_index=index, committed_offset=1) for index in indexes]
        return OffsetCommitRequest.Topic(name=name, topic_id=world.topics.topic(name).id, partitions=partitions)

    topics = [topic("orders", [0, 1]), topic("users", users)]
    request = OffsetCommitRequest(group_id="g", member_id="ada", generation_id_or_member_epoch=old_epoch, topics=topics)
    assert world.machine.modern["g"].validate_offset_commit(request, 9, in_transaction=False) is error


@pytest.mark.parametrize("kind", ["consumer", "share"])
def test_order_of_the_subscribed_topics_does_not_matter(world, kind):
    ada, names = join(world, kind, "ada"), list("hgfedcba")
    ada.heartbeat(subscribed_topic_names=names).ok()
    epoch = world.machine.modern["g"].epoch
    ada.heartbeat(subscribed_topic_names=names[::-1]).ok()
    described = world.machine.kind(kind).describe("g")
    assert described.group_epoch == epoch
    assert described.members[0].subscribed_topic_names == sorted(names)


def test_one_check_expires_all_empty_groups(world):
    for kind in ("consumer", "streams"):
        join(world, kind, "ada", group_id=kind).leave()
    world.advance(world.config.retention_check_interval_ms)
    assert list(world.machine.modern) == []


def test_replayed_partitions_are_sorted(world):
    """Apache Kafka writes them in the order of a hash set."""
    world.write(share_records.target("g", "ada", {bytes(16): (16, 1)}))
    world.write(share_records.current("g", ShareMember("ada", assigned={bytes(16): (16, 1)})))
    group = world.machine.modern["g"]
    assert group.targets["ada"] == group.members["ada"].assigned == {bytes(16): (1, 16)}


@pytest.mark.parametrize(("member_epoch", "assignment_epoch"), [(5, 5), (-2, 0)])
def test_record_without_assignment_epochs_uses_the_member_epoch(world, member_epoch, assignment_epoch):
    record = consumer_records.current("g", ConsumerMember("ada", member_epoch, owned={bytes(16): {0: 1, 1: 2}}))
    record.value.assigned_partitions[0].assignment_epochs = None
    world.machine.replay(record, 0)
    assert world.machine.modern["g"].members["ada"].owned == {bytes(16): dict.fromkeys((0, 1), assignment_epoch)}
