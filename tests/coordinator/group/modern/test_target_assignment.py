"""A target assignment that is computed in the background reads the members in batches."""

import pytest

from blumfeld.concurrency import budgets
from tests.coordinator.group.consumer.members import Member, settle
from tests.coordinator.group.harness import FakeTopics, GroupHarness


@pytest.mark.parametrize("topics", ["aaaa", "aabb", "aaab", "abaa"])
def test_each_member_gets_an_equal_share_of_its_own_topic(topics, monkeypatch):
    monkeypatch.setattr(budgets, "INLINE_ASSIGNMENT_MEMBERS", 0)
    monkeypatch.setattr(budgets, "ASSIGNMENT_MEMBERS", 2)
    monkeypatch.setattr(budgets, "ASSIGNMENT_RECORDS", 3)
    world = GroupHarness(topics=FakeTopics(a=12, b=12))
    members = [Member(world, f"member-{index}", topic) for index, topic in enumerate(topics)]
    for member in members:
        member.join().ok()
    world.settle()
    settle(*members)
    sizes = [{name: len(partitions) for name, partitions in member.assignment.items()} for member in members]
    assert sizes == [{topic: 12 // topics.count(topic)} for topic in topics]
