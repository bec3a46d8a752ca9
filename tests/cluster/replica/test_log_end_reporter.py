"""A broker reports the log end offsets of exactly its leaderless partitions."""

import pytest

from blumfeld.cluster.log_ends import decode_log_ends
from blumfeld.cluster.metadata.delta import difference
from blumfeld.cluster.replica.log_end_reporter import LogEndReporter
from tests.cluster.fake_cluster import FakeCluster


def reported(reporter):
    return {key: end.end_offset for key, end in decode_log_ends(reporter.report()).items()}


@pytest.mark.parametrize("has_reported_before", [False, True])
def test_report_has_every_leaderless_partition_with_another_replica(has_reported_before):
    world = FakeCluster(2)
    world.create_topic([1, 2], name="led")
    topic_id = world.create_topic([1, 2], partitions=3)
    world.create_topic([1], name="unreplicated")
    world[1].produce("a", "b", index=2)
    reporter, before = LogEndReporter(world[1].replicas), world.image
    if has_reported_before:
        assert reported(reporter) == {}
    for topic, index in (("t", 1), ("t", 2), ("unreplicated", 0)):
        world.change(index, topic, leader=-1)
    assert reporter.apply(difference(before, world.image)) is has_reported_before
    assert reported(reporter) == {(topic_id, 1): 0, (topic_id, 2): 2}


def test_partitions_leave_the_report_when_they_are_deleted_or_get_a_leader():
    world = FakeCluster(2)
    ids = {topic: world.create_topic([1, 2], name=topic, partitions=2) for topic in "tuv"}
    for topic in ids:
        for index in range(2):
            world.change(index, topic, leader=-1)
    reporter, before = LogEndReporter(world[1].replicas), world.image
    assert len(reported(reporter)) == 6
    world.delete_topic("t")
    world.delete_topic("v")
    world.change(0, "u", leader=2)
    assert not reporter.apply(difference(before, world.image))
    assert reported(reporter) == {(ids["u"], 1): 0}


def test_report_has_the_leader_epoch_of_the_last_record():
    world = FakeCluster(2)
    topic_id = world.create_topic([1, 2])
    for value in ("epoch 0", "epoch 1"):
        world[1].produce(value)
        world.elect(1, [1, 2])
    world.change(leader=-1)
    assert decode_log_ends(LogEndReporter(world[1].replicas).report())[topic_id, 0].last_epoch == 1
