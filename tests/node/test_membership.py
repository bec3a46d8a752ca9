"""Tests which membership a node derives from its Raft replica and from the metadata."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from blumfeld.cluster.metadata.topics import PartitionRegistration, TopicImage, TopicsImage
from blumfeld.cluster.raft.driver import VoterStatus
from blumfeld.node.membership import Membership, MembershipWatch

OF_TOPICS = SimpleNamespace(topics=object())
MISSING = PartitionRegistration((1, 2), isr=(2,), leader=2, leader_epoch=0, partition_epoch=0, directories=())
IN_SYNC, LEADERLESS = MISSING._replace(isr=(1, 2)), MISSING._replace(leader=-1)


def image_of(partition):
    by_id = {} if partition is None else {b"id": TopicImage("orders", b"id", {0: partition})}
    return SimpleNamespace(topics=TopicsImage(by_id=by_id))


@pytest.mark.parametrize(
    ("history", "counts"),
    [
        ([IN_SYNC], [0]),
        ([MISSING, MISSING, IN_SYNC], [1, 0]),
        pytest.param([MISSING, IN_SYNC, MISSING], [1, 0], id="falls behind later"),
        pytest.param([LEADERLESS, MISSING, LEADERLESS], [0, 1, 0], id="leaderless"),
        pytest.param([MISSING._replace(adding_replicas=(1,))], [0], id="being added"),
        pytest.param([MISSING, MISSING._replace(replicas=(2,))], [1, 0], id="moved away"),
        pytest.param([MISSING, None], [1, 0], id="deleted"),
    ],
)
def test_a_node_reports_each_change_in_the_partitions_that_it_must_copy(history, counts):
    reports = []
    watch = MembershipWatch(1, image_of(history[0]), reports.append)
    watch.on_voter_status(VoterStatus(frozenset({2, 1}), is_voter=True, awaits_vote=False))
    for partition in history:
        watch.on_metadata(OF_TOPICS, image_of(partition))
    assert reports == [Membership([1, 2], partitions_to_copy=count) for count in counts]
