"""A consumer group whose members subscribe to different regular expressions."""

import pytest

from blumfeld.concurrency import budgets
from blumfeld.coordinator.group.config import SETTINGS
from blumfeld.coordinator.group.consumer.member import ConsumerMember
from blumfeld.coordinator.group.consumer.records import member as member_record
from blumfeld.protocol.messages.offsets_log import ConsumerGroupRegularExpressionKey
from tests.coordinator.group.consumer.members import Member, settle
from tests.coordinator.group.harness import FakeTopics, GroupHarness

PATTERNS = {"ada": "o.*", "bob": "u.*", "eve": "p.*"}


@pytest.fixture
def world():
    topics = FakeTopics(orders=1, offers=1, users=2, prices=3)
    return GroupHarness(settings={**SETTINGS, "consumer.assignment.interval.ms": 0}, topics=topics)


@pytest.fixture
def members(world):
    members = [Member(world, name, regex=pattern) for name, pattern in PATTERNS.items()]
    for member in members:
        member.join().ok()
    return members


def stored_patterns(world):
    """Return the topics of each regular expression that compaction would leave in the log."""
    records = [record for record in world.log if isinstance(record.key, ConsumerGroupRegularExpressionKey)]
    latest = {record.key.regular_expression: record.value for record in records}
    return {pattern: value.topics for pattern, value in latest.items() if value is not None}


def assert_metadata_hash_is_current(world, member):
    """A new coordinator computes the hash again, and bumps the epoch if the stored one differs."""
    member.world = world.restarted()
    member.heartbeat().ok()
    assert member.world.machine.modern["g"].epoch == world.machine.modern["g"].epoch


def test_each_member_gets_the_topics_of_its_own_expression(world, members):
    ada, bob, eve = members
    world.settle()
    settle(*members)
    assert ada.assignment == {"orders": [0], "offers": [0]}
    assert bob.assignment == {"users": [0, 1]}
    assert eve.assignment == {"prices": [0, 1, 2]}
    assert_metadata_hash_is_current(world, ada)


def test_expressions_are_matched_in_slices(world, members, monkeypatch):
    monkeypatch.setattr(budgets, "REGEX_CHARACTERS", 10)
    world.apply_decision(world.machine.expire(("consumer", "regex", "g"), world.now_ms))
    assert stored_patterns(world) == {}
    world.settle()
    assert stored_patterns(world) == {"o.*": ["offers", "orders"], "u.*": ["users"], "p.*": ["prices"]}


@pytest.mark.parametrize("leaving", [["ada"], ["ada", "bob"]], ids=str)
def test_expressions_are_removed_with_their_last_members(world, members, leaving):
    world.settle()
    world.remove(*leaving).ok()
    assert stored_patterns(world).keys() == {PATTERNS[name] for name in PATTERNS if name not in leaving}
    assert_metadata_hash_is_current(world, members[-1])


def test_downgrade_removes_all_expressions(world, members):
    world.settle()
    world.join(version=3).ok()
    world.remove(*PATTERNS).ok()
    assert "g" in world.machine.groups
    assert stored_patterns(world) == {}


def test_new_match_starts_a_rebalance_although_the_group_has_the_topic_already(world):
    ada, bob, eve = Member(world, "ada", "users"), Member(world, "bob", regex="u.*"), Member(world, "eve", regex="x")
    for member in (ada, bob, eve):
        member.join().ok()
    world.settle()
    settle(ada, bob, eve)
    assert (ada.assignment, bob.assignment) == ({"users": [0]}, {"users": [1]})


def test_stored_expression_that_cannot_be_compiled_does_not_affect_the_others(world):
    world.write(member_record("g", ConsumerMember("ada", subscribed_regex="(")))
    Member(world, "bob", regex="u.*").join().ok()
    world.settle()
    assert stored_patterns(world) == {"(": [], "u.*": ["users"]}
