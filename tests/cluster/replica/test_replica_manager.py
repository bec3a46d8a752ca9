"""How the replica manager applies metadata changes."""

from __future__ import annotations

import errno

import pytest

from blumfeld.cluster.metadata.delta import difference
from blumfeld.env.memory_disk import MemoryFile
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.metadata_log import ConfigRecord, RemoveTopicRecord
from blumfeld.storage.log.log_config import LogConfig
from blumfeld.storage.log.unified_log import Log
from tests.cluster.fake_cluster import TOPIC, FakeCluster, batch


def test_topic_is_not_found_by_name_once_its_deletion_has_begun() -> None:
    world = FakeCluster(1)
    old, other = world.create_topic([1], partitions=3), world.create_topic([1], name="other")
    world.metadata_blocked.add(1)
    world.delete_topic()
    member, replicas = world[1], world[1].replicas
    steps = replicas.apply_steps(difference(member.image, world.image), world.image)
    next(steps)
    assert replicas.find(old, 2) is not None
    assert [replicas.find_by_name(TOPIC, index) for index in range(3)] == [None] * 3
    assert replicas.missing_partition_error(TOPIC, 2) is ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    for _ in steps:
        pass
    assert [partition.topic_id for partition in replicas.all()] == [other]
    member.image = world.image
    new = world.create_topic([1])
    world.publish(1)
    assert member.partition().topic_id == new


def test_log_without_a_topic_id_is_kept_only_on_an_isr_member() -> None:
    world = FakeCluster(3)
    world.metadata_blocked |= {2, 3}
    world.create_topic([1, 2, 3])
    world.elect(1, [1, 3])
    world[1].produce("new")
    for node_id in (2, 3):  # a power loss removed partition.metadata but not the records
        logs = world[node_id].logs
        log = Log.open(f"/data/{TOPIC}-0", LogConfig(), logs.disk, world.clock)
        log.append_as_leader(batch("whose?"), 0, now_ms=world.clock.time_ms())
        logs.by_name[TOPIC, 0] = log
        world.metadata_blocked.remove(node_id)
        world.publish(node_id)
    assert world[3].values() == ["whose?"]
    assert world[2].values() == []
    world[2].fetch(world[1], times=2)
    assert world[2].values() == ["new"]


def test_log_without_a_topic_id_is_kept_if_metadata_has_no_directory() -> None:
    world = FakeCluster(2)
    world.metadata_blocked.add(2)
    world.create_topic([2, 1])
    logs = world[2].logs
    log = logs.by_name[TOPIC, 0] = Log.open(f"/data/{TOPIC}-0", LogConfig(), logs.disk, world.clock)
    log.append_as_leader(batch("the only one"), 0, now_ms=world.clock.time_ms())
    world.publish(2)
    assert world[2].values() == ["the only one"]


def test_leader_change_prefetches_the_last_page_of_the_log(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    world = FakeCluster(2)
    world.create_topic([1, 2], partitions=2)
    for index in range(2):
        world[1].produce("value", index=index)
    world[2].fetch(world[1])
    requested: list[tuple[str, int]] = []
    monkeypatch.setattr(MemoryFile, "is_cached", lambda file, position, size: requested.append((file.path, position)))
    world.elect(2, [1, 2])
    world.change(1, isr=[1])
    end = world[2].partition().log.size
    assert requested == [(f"/data/{TOPIC}-0/{0:020}.log", end - 1)] * 2


def test_isr_change_wakes_waiters_only_on_the_leader_and_only_once() -> None:
    world = FakeCluster(3)
    world.create_topic([1, 2, 3])
    world.replicate()
    leader = world[1].partition()
    for act, news in (
        (lambda: world.change(isr=[1, 2]), [leader.committed]),  # broker 3 is proposed again at once
        (lambda: world.complete_isr_change(world[1], publish=False), [leader.committed]),
        (lambda: world.publish(1), []),
        (lambda: world.publish(2), []),
    ):
        for member in world.members.values():
            member.woken.clear()
        act()
        signals = {member.partition().committed: member for member in world.members.values()}
        assert [signal for member in world.members.values() for signal in member.woken if signal in signals] == news
    assert leader.isr.committed == {1, 2, 3}


def test_new_leader_counts_the_isr_shrink_of_a_failover() -> None:
    world = FakeCluster(3)
    world.create_topic([1, 2, 3], partitions=2)
    world.change(1, isr=[1, 2])
    world.elect(2, [2, 3])
    assert [member.membership.isr_shrinks for member in world.members.values()] == [1, 1, 0]


def test_the_isr_is_not_full_while_one_replica_is_missing() -> None:
    world = FakeCluster(3)
    world.create_topic([1, 2, 3])
    log = world[1].partition().log
    assert world[1].replicas.has_full_isr(log)
    world.elect(1, [1, 2])
    assert not world[1].replicas.has_full_isr(log)


def two_topics() -> FakeCluster:
    """Return a cluster in which broker 1 leads both partitions of the topics u and t."""
    world = FakeCluster(3)
    for name in ("u", TOPIC):
        world.create_topic([1, 2, 3], name=name, partitions=2)
    return world


def test_topics_that_are_deleted_together_disappear_together() -> None:
    world = two_topics()
    world.metadata_blocked.add(1)
    world.commit(*(RemoveTopicRecord(topic_id=topic_id) for topic_id in world.image.topics.by_id))
    steps = world[1].replicas.apply_steps(difference(world[1].image, world.image), world.image)
    next(steps)
    assert [world[1].replicas.partitions_of(name) for name in "tu"] == [{}, {}]
    list(steps)
    assert list(world[1].logs.logs()) == []


@pytest.mark.parametrize(
    ("resource_type", "names", "expected"),
    [
        (2, ["t", "u"], [2, 2, 2, 2]),
        (2, ["t"], [1, 1, 2, 2]),
        (4, [""], [2, 2, 2, 2]),
        (4, ["1"], [2, 2, 2, 2]),
        (4, ["2"], [1, 1, 1, 1]),
    ],
    ids=["both topics", "one topic", "cluster", "this broker", "another broker"],
)
def test_min_insync_replicas_reaches_every_partition_that_it_applies_to(resource_type, names, expected) -> None:
    world, config = two_topics(), {"name": "min.insync.replicas", "value": "2"}
    world.commit(*(ConfigRecord(resource_type=resource_type, resource_name=name, **config) for name in names))
    assert [partition.leader_state.min_in_sync for partition in world[1].replicas.all()] == expected


def test_every_lagging_partition_shrinks_and_expands_its_isr() -> None:
    world = two_topics()
    world.replicate()
    for index in range(2):
        world[1].produce("a", index=index)
    world[2].fetch(world[1], times=2)
    world.clock.advance(31)
    list(world[1].replicas.shrink_isrs_steps())
    world.complete_isr_change(world[1])
    assert [len(partition.isr.committed) for partition in world[1].replicas.all()] == [3, 3, 2, 2]
    world.replicate()
    world.complete_isr_change(world[1])
    assert world[1].membership.isr_shrinks == 2
    assert world[1].membership.isr_expands == 2


def test_followers_that_are_unfenced_together_join_their_isrs_without_another_fetch() -> None:
    world = FakeCluster(3)
    for name, follower in (("t", 2), ("u", 3)):
        world.create_topic([1, follower], name=name)
        world.fence(follower)
        world.change(topic=name, isr=[1])
    world.replicate()
    assert world[1].proposals == []
    world.metadata_blocked.add(1)
    for follower in (2, 3):
        world.fence(follower, fenced=False)
    world.publish(1)
    assert [proposal.partition.topic for proposal in world[1].proposals] == ["t", "u"]


def test_every_replica_in_a_failed_directory_stops_fetching() -> None:
    follower = two_topics()[2]
    for index in range(2):
        follower.partition(index).log.log_dir.fail(OSError(errno.EIO, "Input/output error"), "writing")
    follower.replicas.directory_failed()
    assert [partition.topic for partition in follower.follows.leaders] == ["u", "u"]


def test_every_unassigned_log_is_removed_and_counted() -> None:
    broker = two_topics()[1]
    for index in range(2):
        broker.logs.create("gone", index, b"x" * 16)
    assert broker.replicas.remove_strays() == 2
    assert [log.topic for log in broker.logs.logs()] == ["u", "u", "t", "t"]
