"""Client-side assignors: Apache Kafka's examples and properties of every assignment."""

from __future__ import annotations

from collections.abc import Mapping
from random import Random

import pytest

from blumfeld.client.consumer.assignors import COOPERATIVE_STICKY, RANGE, Assignor, Subscription
from blumfeld.client.consumer.membership import Partition


def shown(assignment: Mapping[str, list[Partition]]) -> dict[str, str]:
    return {
        member: " ".join(f"{topic}{partition}" for topic, partition in topic_partitions)
        for member, topic_partitions in assignment.items()
    }


@pytest.mark.parametrize(
    ("assignor", "topics", "counts", "expected"),
    [
        (RANGE, {"a": "xy", "b": "xy"}, {"x": 3, "y": 3}, {"a": "x0 x1 y0 y1", "b": "x2 y2"}),
        (RANGE, {"a": "x", "b": "xy", "c": "x"}, {"x": 2, "y": 2}, {"a": "x0", "b": "x1 y0 y1", "c": ""}),
        (COOPERATIVE_STICKY, {"a": "x", "b": "xy"}, {"x": 2, "y": 1}, {"a": "x0 x1", "b": "y0"}),
        (RANGE, {"a": "x"}, {}, {"a": ""}),
    ],
)
def test_assignments_match_apache_kafka(
    assignor: Assignor, topics: dict[str, str], counts: dict[str, int], expected: dict[str, str]
) -> None:
    members = {member: Subscription(list(names)) for member, names in topics.items()}
    assert shown(assignor.assign(members, counts)) == expected


def test_static_members_keep_their_partitions_when_member_ids_change() -> None:
    first = {"1": Subscription("x", instance_id="a"), "2": Subscription("x", instance_id="b")}
    again = {"9": Subscription("x", instance_id="a"), "2": Subscription("x", instance_id="b")}
    assert RANGE.assign(first, {"x": 2})["1"] == RANGE.assign(again, {"x": 2})["9"] == [("x", 0)]


def test_cooperative_assignor_revokes_a_partition_before_moving_it() -> None:
    members = {"a": Subscription("x", [("x", 0), ("x", 1)], 1), "b": Subscription("x")}
    assert shown(COOPERATIVE_STICKY.assign(members, {"x": 2})) == {"a": "x0", "b": ""}
    members = {"a": Subscription("x", [("x", 0)], 2), "b": Subscription("x", [], 2)}
    assert shown(COOPERATIVE_STICKY.assign(members, {"x": 2})) == {"a": "x0", "b": "x1"}


def test_latest_generation_wins_an_ownership_conflict() -> None:
    old, new = Subscription("x", [("x", 0)], 3), Subscription("x", [("x", 0)], 4)
    assert shown(COOPERATIVE_STICKY.assign({"a": old, "b": new}, {"x": 1})) == {"a": "", "b": "x0"}


@pytest.mark.slow
@pytest.mark.parametrize("assignor", [RANGE, COOPERATIVE_STICKY], ids=lambda assignor: assignor.name)
def test_every_partition_has_one_owner_and_the_assignment_converges(assignor: Assignor) -> None:
    for seed in range(300):
        rng = Random(seed)
        counts = {topic: rng.randrange(1, 7) for topic in "wxyz"}
        all_alike = rng.random() < 0.5
        members: dict[str, Subscription] = {}
        for generation in range(12):
            if generation < 6:  # members join and leave
                for member in [m for m in members if rng.random() < 0.2]:
                    del members[member]
                for _ in range(rng.randrange(3)):
                    topics = "wxyz" if all_alike else rng.sample("wxyz", rng.randrange(1, 5))
                    members[f"m{rng.randrange(100)}"] = Subscription(topics)
            if not members:
                continue
            given = assignor.assign(members, counts)
            topic_partitions = [topic_partition for got in given.values() for topic_partition in got]
            assert len(topic_partitions) == len(set(topic_partitions)), f"seed {seed}"
            assert all(topic in members[member].topics for member, got in given.items() for topic, _ in got)
            if assignor.is_cooperative:
                for member, got in given.items():  # no partition is assigned while another member owns it
                    others = {
                        topic_partition
                        for other, subscription in members.items()
                        if other != member
                        for topic_partition in subscription.owned
                    }
                    assert not others & set(got), f"seed {seed}"
            members = {
                member: subscription._replace(
                    owned=given[member] if assignor.is_cooperative else (), generation=generation
                )
                for member, subscription in members.items()
            }
        if members:
            wanted = {
                (t, p) for subscription in members.values() for t in subscription.topics for p in range(counts[t])
            }
            assert set(topic_partitions) == wanted, f"seed {seed}"
            loads = [len(got) for got in given.values()]
            assert assignor is RANGE or not all_alike or max(loads) - min(loads) <= 1, f"seed {seed}"
            assert not assignor.is_cooperative or assignor.assign(members, counts) == given, f"seed {seed}"
