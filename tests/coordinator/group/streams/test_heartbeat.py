"""StreamsGroupHeartbeat: membership, task assignment and statuses."""

from __future__ import annotations

import pytest

from blumfeld.concurrency import budgets
from blumfeld.coordinator.group.config import SETTINGS
from blumfeld.coordinator.group.streams.statuses import StatusCode
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.offset_commit import OffsetCommitRequest
from blumfeld.protocol.messages.offset_fetch import OffsetFetchRequest
from tests.coordinator.group.harness import CapturedResponse, GroupHarness
from tests.coordinator.group.streams.members import (
    Member,
    create_missing_topics,
    heartbeat,
    settle,
    subtopology,
    topology,
)

NO_DELAY_SETTINGS = {**SETTINGS, "streams.assignment.interval.ms": 0, "streams.initial.rebalance.delay.ms": 0}

COUNTING = topology(
    subtopology("0", "orders", sinks=("g-by-word",)),
    subtopology("1", repartition=("g-by-word",), changelogs=("g-counts",)),
)
STATEFUL = topology(subtopology("0", "orders", changelogs=("g-counts",)))


def world_with(**settings: int) -> GroupHarness:
    return GroupHarness(
        settings={**NO_DELAY_SETTINGS, **{f"streams.{name.replace('_', '.')}": n for name, n in settings.items()}}
    )


@pytest.fixture
def world() -> GroupHarness:
    return world_with()


def state(world: GroupHarness) -> str:
    return str(world.machine.streams.describe("g").group_state)


def test_first_member_gets_all_tasks_in_its_first_heartbeat(world: GroupHarness) -> None:
    ada = Member(world, "ada")
    response = ada.join().ok()
    assert (response.member_id, response.member_epoch, response.heartbeat_interval_ms) == ("ada", 2, 5_000)
    assert (ada.active, ada.standby, ada.statuses) == ({"0": [0, 1, 2, 3]}, {}, [])
    assert state(world) == "Stable"


def test_stable_member_gets_no_tasks_and_writes_no_records(world: GroupHarness) -> None:
    ada = Member(world, "ada")
    ada.join()
    ada.heartbeat()
    written = len(world.log)
    response = ada.heartbeat(report_owned=False).ok()
    assert (response.member_epoch, response.active_tasks, len(world.log)) == (2, None, written)


def test_second_member_gets_tasks_after_the_first_revokes_them(world: GroupHarness) -> None:
    ada, bob = Member(world, "ada"), Member(world, "bob")
    ada.join()
    bob.join()
    assert (bob.epoch, bob.active) == (3, {})
    ada.heartbeat(report_owned=False)
    assert (ada.epoch, ada.active) == (2, {"0": [0, 1]}), "the epoch must not change before revocation"
    bob.heartbeat(report_owned=False)
    assert bob.active == {}
    assert state(world) == "Reconciling"
    ada.heartbeat()
    assert ada.epoch == 3
    bob.heartbeat(report_owned=False)
    assert bob.active == {"0": [2, 3]}
    assert state(world) == "Stable"


def test_clock_moving_backwards_does_not_delay_the_assignment() -> None:
    world = world_with(assignment_interval_ms=1_000)
    ada, bob = Member(world, "ada"), Member(world, "bob")
    ada.join()
    world.now_ms -= 3_600_000
    bob.join()
    settle(ada, bob)
    assert (ada.active, bob.active) == ({"0": [0, 1]}, {"0": [2, 3]})


def test_internal_topics_are_created_before_any_assignment(world: GroupHarness) -> None:
    ada = Member(world, "ada", COUNTING)
    ada.join()
    assert ada.missing == ["g-by-word", "g-counts"]
    assert (ada.statuses, ada.active, state(world)) == ([StatusCode.MISSING_INTERNAL_TOPICS], {}, "NotReady")
    create_missing_topics(world, ada)
    assert {name: topic.partition_count for name, topic in world.topics.topics.items()} == {
        "orders": 4,
        "users": 2,
        "g-by-word": 4,
        "g-counts": 4,
    }
    settle(ada)
    assert (ada.statuses, ada.missing) == ([], [])
    assert ada.active == {"0": [0, 1, 2, 3], "1": [0, 1, 2, 3]}


def test_nothing_is_assigned_while_a_source_topic_is_missing(world: GroupHarness) -> None:
    ada = Member(world, "ada", topology(subtopology("0", "orders", "nothing")))
    response = ada.join().ok()
    assert (ada.statuses, ada.active) == ([StatusCode.MISSING_SOURCE_TOPICS], {})
    assert response.status[0].status_detail == "These source topics do not exist: nothing."
    world.topics.put("nothing", 5)
    settle(ada)
    assert ada.active == {"0": [0, 1, 2, 3, 4]}, "a task for each partition of the larger topic"
    world.topics.delete("nothing")
    settle(ada)
    assert (ada.statuses, ada.active) == ([StatusCode.MISSING_SOURCE_TOPICS], {})


def test_new_partitions_add_tasks(world: GroupHarness) -> None:
    ada = Member(world, "ada")
    ada.join()
    world.topics.put("orders", 6)
    settle(ada)
    assert ada.active == {"0": [0, 1, 2, 3, 4, 5]}


def test_large_assignment_is_computed_in_the_background(world: GroupHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(budgets, "INLINE_ASSIGNMENT_PARTITIONS", 0)
    ada = Member(world, "ada")
    ada.join()
    assert ada.statuses == [StatusCode.ASSIGNMENT_DELAYED]
    world.advance(100)
    settle(ada)
    assert ada.active == {"0": [0, 1, 2, 3]}


def test_background_assignment_during_the_initial_delay_goes_to_the_new_member(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(budgets, "INLINE_ASSIGNMENT_PARTITIONS", 0)
    world = world_with(initial_rebalance_delay_ms=3_000)
    ada, bob = Member(world, "ada"), Member(world, "bob")
    ada.join()
    world.advance(3_100)
    settle(ada)
    world.topics.put("orders", 6)
    ada.heartbeat()
    ada.leave()
    bob.join()
    for _ in range(4):
        world.advance(1_000)
        settle(bob)
    assert bob.active == {"0": [0, 1, 2, 3, 4, 5]}


def test_initial_rebalance_delay_postpones_the_first_assignment() -> None:
    world = world_with(initial_rebalance_delay_ms=3_000)
    ada, bob = Member(world, "ada"), Member(world, "bob")
    ada.join()
    world.advance(2_000)
    bob.join()
    assert (ada.epoch, ada.statuses, ada.active) == (1, [StatusCode.ASSIGNMENT_DELAYED], {})
    assert bob.statuses == [StatusCode.ASSIGNMENT_DELAYED]
    world.advance(1_000)
    ada.heartbeat(report_owned=False)
    bob.heartbeat(report_owned=False)
    assert (ada.active, bob.active) == ({"0": [0, 2]}, {"0": [1, 3]}), "no task must need revocation"


@pytest.mark.parametrize("visitors", [1, 2, 6])
def test_tasks_stay_if_new_members_leave_before_any_task_has_moved(world: GroupHarness, visitors: int) -> None:
    world.topics.put("orders", 12)
    ada, bob = Member(world, "ada"), Member(world, "bob")
    ada.join()
    bob.join()
    settle(ada, bob)
    before = ada.active, bob.active
    others = [Member(world, f"visitor-{index}") for index in range(visitors)]
    for member in others:
        member.join()
    for member in others:
        member.leave()
    settle(ada, bob)
    assert (ada.active, bob.active) == before


def test_standby_tasks_go_to_other_processes() -> None:
    world = world_with(num_standby_replicas=1)
    world.topics.put("g-counts", 4)
    ada, bob = Member(world, "ada", STATEFUL), Member(world, "bob", STATEFUL)
    ada.join()
    bob.join()
    settle(ada, bob)
    assert (ada.active, ada.standby) == ({"0": [0, 1]}, {"0": [2, 3]})
    assert (bob.active, bob.standby) == ({"0": [2, 3]}, {"0": [0, 1]})
    ada.leave()
    settle(bob)
    assert (bob.active, bob.standby) == ({"0": [0, 1, 2, 3]}, {})
    assert world.machine.streams.get_or_raise("g").standby_owners == {}


def test_active_task_becomes_a_standby_in_the_response_that_revokes_it() -> None:
    world = world_with(num_standby_replicas=1)
    world.topics.put("g-counts", 4)
    ada, bob = Member(world, "ada", STATEFUL), Member(world, "bob", STATEFUL)
    ada.join()
    bob.join()
    ada.heartbeat()
    assert ada.active == {"0": [0, 1]}
    assert ada.standby == {"0": [2, 3]}
    bob.heartbeat()
    assert bob.active == {}, "ada has not acknowledged the revocation"
    ada.heartbeat()
    bob.heartbeat()
    assert bob.active == {"0": [2, 3]}


def test_threads_of_one_process_share_no_task() -> None:
    world = world_with(num_standby_replicas=1)
    world.topics.put("g-counts", 4)
    one, two = (Member(world, name, STATEFUL, process="app") for name in ("one", "two"))
    one.join()
    two.join()
    settle(one, two)
    assert (one.active, two.active) == ({"0": [0, 1]}, {"0": [2, 3]})
    assert (one.standby, two.standby) == ({}, {}), "a standby in the same process adds no redundancy"


def test_group_config_changes_the_number_of_standbys(world: GroupHarness) -> None:
    world.topics.put("g-counts", 4)
    ada, bob = Member(world, "ada", STATEFUL), Member(world, "bob", STATEFUL)
    ada.join()
    bob.join()
    settle(ada, bob)
    assert ada.standby == {}
    world.topics.group_configs["g"] = {"streams.num.standby.replicas": "1"}
    settle(ada, bob)
    assert (ada.standby, bob.standby) == (bob.active, ada.active)


def test_tasks_of_a_leaving_member_are_reassigned(world: GroupHarness) -> None:
    ada, bob = Member(world, "ada"), Member(world, "bob")
    ada.join()
    bob.join()
    settle(ada, bob)
    assert bob.leave().ok().member_epoch == -1
    settle(ada)
    assert ada.active == {"0": [0, 1, 2, 3]}
    ada.leave()
    assert state(world) == "Empty"
    assert world.delete("g") == [ErrorCode.NONE]
    assert "g" not in world.machine.modern


def test_member_is_removed_after_its_session_timeout(world: GroupHarness) -> None:
    ada, bob = Member(world, "ada"), Member(world, "bob")
    ada.join()
    bob.join()
    settle(ada, bob)
    world.advance(44_000)
    ada.heartbeat()
    world.advance(2_000)
    assert bob.heartbeat().error is ErrorCode.UNKNOWN_MEMBER_ID
    settle(ada)
    assert ada.active == {"0": [0, 1, 2, 3]}


def test_member_is_removed_if_it_does_not_revoke_in_time(world: GroupHarness) -> None:
    ada, bob = Member(world, "ada", rebalance_timeout_ms=10_000), Member(world, "bob")
    ada.join()
    bob.join()
    ada.heartbeat(report_owned=False)
    world.advance(10_000)
    assert ada.heartbeat().error is ErrorCode.UNKNOWN_MEMBER_ID
    settle(bob)
    assert bob.active == {"0": [0, 1, 2, 3]}


def test_previous_epoch_is_accepted_after_a_lost_response(world: GroupHarness) -> None:
    ada, bob = Member(world, "ada"), Member(world, "bob")
    ada.join()
    bob.join()
    ada.heartbeat()
    epoch, tasks = ada.epoch, ada.tasks
    ada.heartbeat()
    assert ada.epoch == epoch + 1
    ada.epoch, ada.tasks = epoch, tasks
    response = ada.heartbeat().ok()
    assert (response.member_epoch, ada.active) == (epoch + 1, {"0": [0, 1]})
    assert ada.heartbeat(member_epoch=epoch - 1).error is ErrorCode.FENCED_MEMBER_EPOCH


def test_shutdown_request_reaches_all_members(world: GroupHarness) -> None:
    ada, bob = Member(world, "ada"), Member(world, "bob")
    ada.join()
    bob.join()
    ada.heartbeat(shutdown_application=True)
    bob.heartbeat()
    assert StatusCode.SHUTDOWN_APPLICATION in ada.statuses
    assert StatusCode.SHUTDOWN_APPLICATION in bob.statuses
    ada.leave()
    bob.leave()
    ada.join()
    assert ada.statuses == [], "the application may be started again"


def test_different_topology_is_rejected_or_reported_as_stale(world: GroupHarness) -> None:
    ada = Member(world, "ada", topology(subtopology("0", "orders"), epoch=1))
    ada.join()
    other = Member(world, "bob", topology(subtopology("0", "users"), epoch=1))
    assert other.join().error is ErrorCode.INVALID_REQUEST
    older = Member(world, "bob", topology(subtopology("0", "users"), epoch=0))
    older.join().ok()
    assert older.statuses == [StatusCode.STALE_TOPOLOGY]


def test_members_receive_the_partitions_of_each_user_endpoint(world: GroupHarness) -> None:
    ada = Member(world, "ada", endpoint=("ada.example", 7070))
    bob = Member(world, "bob", endpoint=("bob.example", 7070))
    ada.join()
    bob.join()
    settle(ada, bob)
    settle(ada, bob)
    everywhere = {("ada.example", 7070): {"orders": [0, 1]}, ("bob.example", 7070): {"orders": [2, 3]}}
    assert (ada.partitions, bob.partitions) == (everywhere, everywhere)


def test_first_member_learns_the_endpoint_of_a_member_without_tasks(world: GroupHarness) -> None:
    world.topics.put("single", 1)
    runs = topology(subtopology("0", "single"))
    ada, bob = (Member(world, name, runs, endpoint=(f"{name}.example", 7070)) for name in ("ada", "bob"))
    ada.join()
    bob.join()
    ada.heartbeat()
    assert set(ada.partitions) == {("ada.example", 7070), ("bob.example", 7070)}


def test_group_continues_after_coordinator_failover(world: GroupHarness) -> None:
    ada, bob = Member(world, "ada"), Member(world, "bob")
    ada.join()
    bob.join()
    ada.heartbeat()
    again = world.restarted()
    assert again.machine.durable_state() == world.machine.durable_state()
    ada.world = bob.world = again
    settle(ada, bob)
    assert (ada.active, bob.active) == ({"0": [0, 1]}, {"0": [2, 3]})
    again.advance(45_001)
    assert state(again) == "Empty"


def test_offset_commit_validates_the_task_owner_and_epoch(world: GroupHarness) -> None:
    ada, bob = Member(world, "ada"), Member(world, "bob")
    ada.join()
    bob.join()

    def commit(member: Member, epoch: int, partition: int) -> ErrorCode:
        return world.commit_error({("orders", partition): 5}, member_id=member.member_id, generation=epoch)

    assert commit(ada, 2, 3) is ErrorCode.NONE
    settle(ada, bob)
    assert commit(ada, 2, 0) is ErrorCode.NONE, "ada has owned the task since epoch 2"
    assert commit(ada, 2, 3) is ErrorCode.STALE_MEMBER_EPOCH
    assert commit(bob, 3, 3) is ErrorCode.NONE
    assert commit(bob, 4, 3) is ErrorCode.STALE_MEMBER_EPOCH
    assert world.delete("g") == [ErrorCode.NON_EMPTY_GROUP]


def test_group_of_another_type_cannot_be_joined(world: GroupHarness) -> None:
    ada = Member(world, "ada")
    ada.join()
    assert world.join("g").error is ErrorCode.INCONSISTENT_GROUP_PROTOCOL
    ada.leave()
    world.stable("g", "classic")
    assert ada.join().error is ErrorCode.GROUP_ID_NOT_FOUND
    assert heartbeat(world, group_id="nothing", member_id="ada", member_epoch=3).error is ErrorCode.GROUP_ID_NOT_FOUND


@pytest.mark.parametrize("member_id", ["ada", "ada-2"])
@pytest.mark.parametrize(("process", "new_epochs"), [("p", 0), ("another", 1)])
def test_restarted_static_member_keeps_its_tasks(
    world: GroupHarness, member_id: str, process: str, new_epochs: int
) -> None:
    ada, bob = Member(world, "ada", process="p", instance_id="one", endpoint=("a", 1)), Member(world, "bob")
    ada.join()
    bob.join()
    settle(ada, bob)
    epoch, tasks, bobs_tasks = ada.epoch, ada.active, bob.active
    assert ada.leave(member_epoch=-2).ok().member_epoch == -2
    bob.heartbeat()
    assert (bob.epoch, bob.active) == (epoch, bobs_tasks)
    restarted = Member(world, member_id, process=process, instance_id="one", endpoint=("b", 1))
    restarted.join().ok()
    assert (restarted.epoch, restarted.active) == (epoch + new_epochs, tasks)
    assert list(restarted.partitions) == [("b", 1)]
    settle(restarted, bob)
    assert (state(world), restarted.active, bob.active) == ("Stable", tasks, bobs_tasks)
    assert set(world.machine.streams.group("g").targets) == {member_id, "bob"}


def test_an_instance_id_belongs_to_one_member(world: GroupHarness) -> None:
    ada, twin = Member(world, "ada", instance_id="one"), Member(world, "twin", instance_id="one")
    ada.join()
    twin.join()
    assert twin.error is ErrorCode.UNRELEASED_INSTANCE_ID
    ada.leave(member_epoch=-2)
    twin.join().ok()
    ada.epoch = twin.epoch
    ada.heartbeat()
    assert ada.error is ErrorCode.FENCED_INSTANCE_ID


def test_static_member_that_does_not_return_loses_its_tasks(world: GroupHarness) -> None:
    ada, bob = Member(world, "ada", instance_id="one"), Member(world, "bob")
    ada.join()
    bob.join()
    ada.leave(member_epoch=-2)
    for _ in range(2):
        world.advance(30_000)
        bob.heartbeat()
    assert bob.active == {"0": [0, 1, 2, 3]}


@pytest.mark.parametrize(("version", "error"), [(5, ErrorCode.ILLEGAL_GENERATION), (6, ErrorCode.STALE_MEMBER_EPOCH)])
def test_stale_transactional_commit_has_the_error_of_its_version(
    world: GroupHarness, version: int, error: ErrorCode
) -> None:
    ada = Member(world, "ada")
    ada.join()
    partition = OffsetCommitRequest.Topic.Partition(partition_index=0, committed_offset=1)
    topics = [OffsetCommitRequest.Topic(name="orders", partitions=[partition])]
    request = OffsetCommitRequest(
        group_id="g", member_id="ada", generation_id_or_member_epoch=ada.epoch - 1, topics=topics
    )
    ticket = CapturedResponse()
    world.apply_decision(world.machine.commit_in_transaction(request, version, ticket, world.now_ms), ticket, 7)
    assert ticket.response.topics[0].partitions[0].error_code == error


def test_description_has_the_partition_counts_of_internal_topics_once_they_exist(world: GroupHarness) -> None:
    def described_count() -> int:
        [described] = world.machine.streams.describe("g").topology.subtopologies
        return described.state_changelog_topics[0].partitions

    ada = Member(world, "ada", STATEFUL)
    ada.join()
    ada.heartbeat().ok()
    assert described_count() == 0
    world.topics.put("g-counts", 4)
    settle(ada)
    assert described_count() == 4


def test_status_codes_have_the_numbers_that_clients_expect() -> None:
    assert {code.value: code.name for code in StatusCode} == {
        0: "STALE_TOPOLOGY",
        1: "MISSING_SOURCE_TOPICS",
        2: "INCORRECTLY_PARTITIONED_TOPICS",
        3: "MISSING_INTERNAL_TOPICS",
        4: "SHUTDOWN_APPLICATION",
        5: "ASSIGNMENT_DELAYED",
        6: "MISSING_CLIENT_TAGS",
    }


@pytest.mark.parametrize(
    ("member_id", "epoch", "error"),
    [
        (None, -1, ErrorCode.NONE),
        ("ada", 2, ErrorCode.NONE),
        ("ada", 1, ErrorCode.STALE_MEMBER_EPOCH),
        ("ghost", 2, ErrorCode.UNKNOWN_MEMBER_ID),
    ],
)
def test_offset_fetch_of_a_member_needs_its_current_epoch(world: GroupHarness, member_id, epoch, error) -> None:
    Member(world, "ada").join().ok()
    ticket = CapturedResponse()
    request = OffsetFetchRequest.Group(group_id="g", member_id=member_id, member_epoch=epoch, topics=None)
    world.apply_decision(world.machine.fetch(request, ticket, require_stable=False), ticket)
    assert ticket.response.groups[0].error_code == error
