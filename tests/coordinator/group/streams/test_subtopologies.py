"""A streams group with several subtopologies, topics and tags, which its members list in no particular order."""

import pytest

from blumfeld.concurrency import budgets
from blumfeld.coordinator.group.config import SETTINGS
from blumfeld.coordinator.group.streams.statuses import StatusCode
from blumfeld.coordinator.group.streams.target_assignment import TASK_COST
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.streams_group_heartbeat import KeyValue, StreamsGroupHeartbeatRequest
from tests.coordinator.group.harness import FakeTopics, GroupHarness
from tests.coordinator.group.streams.members import Member, settle, subtopology, topology

CONFIGS = [("cleanup.policy", "compact"), ("segment.ms", "9")]
ALL_TASKS = {"0": [0, 1, 2, 3], "1": [0, 1, 2, 3]}
LOW_TASKS = {"0": [0, 1], "1": [0, 1]}
HIGH_TASKS = {"0": [2, 3], "1": [2, 3]}


def key_values(entries):
    return [KeyValue(key=key, value=value) for key, value in entries]


def pairs(entries):
    return [(entry.key, entry.value) for entry in entries]


def by_subtopology(task_ids):
    return {ids.subtopology_id: ids.partitions for ids in task_ids}


def application():
    reader = subtopology("1", repartition=("right", "left"), changelogs=("sums", "counts"))
    reader.state_changelog_topics[0].topic_configs = key_values(CONFIGS)
    return topology(reader, subtopology("0", "users", "orders", sinks=("right", "left"), changelogs=("seen",)))


@pytest.fixture
def world():
    settings = {
        "streams.assignment.interval.ms": 0,
        "streams.initial.rebalance.delay.ms": 0,
        "streams.num.standby.replicas": 1,
    }
    topics = FakeTopics(orders=4, users=2, left=4, right=4, sums=4, counts=4, seen=4)
    return GroupHarness(settings={**SETTINGS, **settings}, topics=topics)


@pytest.fixture
def members(world):
    """Return two static members, of which the first has `LOW_TASKS` and the second `HIGH_TASKS`."""
    members = [Member(world, name, application(), endpoint=(name, 80), instance_id=name) for name in ("ada", "bob")]
    for member in members:
        member.join().ok()
    settle(*members)
    return members


def test_member_keeps_the_revoked_tasks_of_every_subtopology_as_standbys(world):
    ada, bob = Member(world, "ada", application()), Member(world, "bob", application())
    ada.join()
    bob.join()
    ada.heartbeat()
    assert (ada.active, ada.standby) == (LOW_TASKS, HIGH_TASKS)

    ada.tasks["active"] = {"0": [0, 1], "1": [0, 1, 3]}
    ada.heartbeat()
    bob.heartbeat()
    assert bob.active == {}, "ada has not revoked its last task"

    settle(ada, bob)
    assert (bob.active, bob.standby) == (HIGH_TASKS, LOW_TASKS)
    assert world.restarted().machine.durable_state() == world.machine.durable_state()


def test_leaving_member_releases_the_tasks_of_every_subtopology(members):
    ada, bob = members
    ada.leave()
    settle(bob)
    assert (bob.active, bob.standby) == (ALL_TASKS, {})


def test_restarted_static_member_gets_the_tasks_of_its_own_instance(world, members):
    members[1].leave(member_epoch=-2)
    assert by_subtopology(world.machine.streams.describe("g").members[1].assignment.active_tasks) == HIGH_TASKS
    again = Member(world, "again", application(), process="bob", instance_id="bob")
    again.join().ok()
    assert (again.active, again.standby) == (HIGH_TASKS, LOW_TASKS)


def test_endpoints_list_the_existing_partitions_of_every_input_topic(members):
    assert members[0].partitions == {
        ("ada", 80): {"orders": [0, 1], "users": [0, 1], "left": [0, 1], "right": [0, 1]},
        ("bob", 80): {"orders": [2, 3], "left": [2, 3], "right": [2, 3]},
    }


def test_described_topology_is_sorted_by_name(world, members):
    writer, reader = world.machine.streams.describe("g").topology.subtopologies
    assert writer.source_topics == ["orders", "users"]
    assert writer.repartition_sink_topics == ["left", "right"]
    assert [topic.name for topic in reader.repartition_source_topics] == ["left", "right"]
    changelogs = [(topic.name, pairs(topic.topic_configs)) for topic in reader.state_changelog_topics]
    assert changelogs == [("counts", []), ("sums", CONFIGS)]


def test_each_member_is_described_with_its_tasks_tags_and_offsets(world, members):
    tags, offsets = [("zone", "a"), ("cluster", "k")], [("1", 2, 70), ("0", 3, 50)]
    reported = [StreamsGroupHeartbeatRequest.TaskOffset(subtopology_id=s, partition=p, offset=o) for s, p, o in offsets]
    members[1].heartbeat(client_tags=key_values(tags), task_offsets=reported).ok()
    ada, bob = world.machine.streams.describe("g").members
    assert by_subtopology(ada.assignment.active_tasks) == LOW_TASKS
    assert by_subtopology(bob.target_assignment.standby_tasks) == LOW_TASKS
    assert ada.client_tags == ada.task_offsets == []
    assert pairs(bob.client_tags) == sorted(tags)
    assert [(entry.subtopology_id, entry.partition, entry.offset) for entry in bob.task_offsets] == sorted(offsets)


def test_member_needs_all_rack_aware_tags_in_any_order(world, members):
    ada, _ = members
    world.topics.group_configs["g"] = {"streams.rack.aware.assignment.tags": "zone,cluster"}
    tags = key_values([("zone", "a"), ("cluster", "k")])
    ada.heartbeat(client_tags=tags[:1])
    assert ada.statuses == [StatusCode.MISSING_CLIENT_TAGS]
    ada.heartbeat(client_tags=tags)
    assert ada.statuses == []

    epoch = ada.epoch
    for repeated in (tags, tags[::-1]):
        assert ada.heartbeat(client_tags=repeated).ok().member_epoch == epoch


@pytest.mark.parametrize("name", ["left", "right", "sums", "counts", "seen"])
def test_any_deleted_internal_topic_is_created_again_with_its_configs(world, members, name):
    world.topics.delete(name)
    [missing] = members[0].heartbeat().missing
    assert missing.name == name
    assert [(config.name, config.value) for config in missing.configs] == (CONFIGS if name == "sums" else [])


@pytest.mark.parametrize("role", ["active", "standby", "warmup"])
@pytest.mark.parametrize(
    ("epochs_behind", "partitions", "error"),
    [(0, [4, 0], ErrorCode.INVALID_REQUEST), (1, [1, 2], ErrorCode.FENCED_MEMBER_EPOCH)],
    ids=["unknown task", "unassigned task in the previous epoch"],
)
def test_one_wrong_task_in_a_report_rejects_the_heartbeat(members, role, epochs_behind, partitions, error):
    ada, _ = members
    epoch = ada.epoch - epochs_behind
    ada.heartbeat(member_epoch=epoch).ok()
    ada.tasks[role] = {**ada.tasks[role], "1": partitions}
    ada.heartbeat(member_epoch=epoch).assert_error(error)


def test_tasks_of_all_subtopologies_count_toward_a_background_assignment(world, monkeypatch):
    active_and_standby_tasks = 16
    monkeypatch.setattr(budgets, "INLINE_ASSIGNMENT_PARTITIONS", active_and_standby_tasks * TASK_COST - 1)
    world.topics.group_configs["g"] = {"streams.rack.aware.assignment.tags": "zone"}
    ada = Member(world, "ada", application())
    ada.join()
    assert ada.statuses == [StatusCode.ASSIGNMENT_DELAYED, StatusCode.MISSING_CLIENT_TAGS]
