"""Online migration of groups between the classic and consumer protocols."""

from __future__ import annotations

import pytest

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.consumer_protocol import ConsumerProtocolAssignment, ConsumerProtocolSubscription
from blumfeld.protocol.messages.coordinator_log import decode_versioned, encode_versioned
from tests.coordinator.group.consumer.classic import ClassicConsumer
from tests.coordinator.group.consumer.members import Member
from tests.coordinator.group.harness import GroupHarness

NO_DELAY_SETTINGS = {
    "consumer.session.timeout.ms": 45_000,
    "consumer.heartbeat.interval.ms": 5_000,
    "consumer.assignment.interval.ms": 0,
}


@pytest.fixture
def world() -> GroupHarness:
    return GroupHarness(settings=NO_DELAY_SETTINGS)


def run_clients(world: GroupHarness, *clients: ClassicConsumer | Member, rounds: int = 12) -> None:
    """Let every client take its next step, `rounds` times."""
    for _ in range(rounds):
        for client in clients:
            if isinstance(client, ClassicConsumer):
                client.step()
            elif client.epoch <= 0:
                client.join()
            else:
                client.heartbeat()
        world.advance(100)


def kind(world: GroupHarness) -> str:
    [group] = [g for g in world.machine.list((), ()) if g.group_id == "g"]
    return group.group_type


def check_fully_assigned(world: GroupHarness, *clients: ClassicConsumer | Member) -> None:
    """Check that every partition of `orders` has exactly one owner."""
    owned = [partition for client in clients for partition in client.assignment.get("orders", ())]
    assert sorted(owned) == [0, 1, 2, 3], [client.assignment for client in clients]


def test_a_classic_group_becomes_a_consumer_group_and_classic_again(world: GroupHarness) -> None:
    old = [ClassicConsumer(world, "ada"), ClassicConsumer(world, "bob")]
    run_clients(world, *old)
    assert kind(world) == "classic"
    check_fully_assigned(world, *old)
    world.commit({("orders", 0): 7}, member_id=old[0].member_id, generation=old[0].generation)

    new = Member(world, "eve")
    run_clients(world, *old, new)
    assert kind(world) == "consumer"
    check_fully_assigned(world, *old, new)
    assert all(client.assignment for client in (*old, new))
    described = world.machine.consumer.describe("g")
    assert sorted(m.member_type for m in described.members) == [0, 0, 1]
    assert world.offsets() == {("orders", 0): 7}
    assert world.restarted().machine.durable_state() == world.machine.durable_state()

    new.leave().ok()
    assert kind(world) == "classic"
    run_clients(world, *old)
    check_fully_assigned(world, *old)
    assert world.offsets() == {("orders", 0): 7}


def test_consumer_group_rejects_another_protocol_type_without_a_member_id(world: GroupHarness) -> None:
    old = ClassicConsumer(world, "ada")
    run_clients(world, old, Member(world, "eve"))
    response = world.join("g", old.member_id, protocol_type="connect").response
    assert (response.error_code, response.member_id) == (ErrorCode.INCONSISTENT_GROUP_PROTOCOL, "")


def test_rolling_upgrade_and_downgrade(world: GroupHarness) -> None:
    clients: list[ClassicConsumer | Member] = [ClassicConsumer(world, name) for name in ("ada", "bob", "cyd")]
    run_clients(world, *clients)
    for index, name in enumerate(("ada", "bob", "cyd")):
        clients[index].leave()
        clients[index] = Member(world, f"new-{name}")
        run_clients(world, *clients, rounds=20)
        check_fully_assigned(world, *clients)
    assert kind(world) == "consumer"
    for index, name in enumerate(("ada", "bob", "cyd")):
        clients[index].leave()
        clients[index] = ClassicConsumer(world, name)
        run_clients(world, *clients, rounds=20)
        check_fully_assigned(world, *clients)
    assert kind(world) == "classic"


def test_static_member_rejoining_as_classic_downgrades_the_group(world: GroupHarness) -> None:
    new, old = Member(world, "ada-1", instance_id="ada"), ClassicConsumer(world, "bob", instance_id="bob")
    run_clients(world, new, old)
    assert kind(world) == "consumer"
    check_fully_assigned(world, new, old)
    new.leave(-2)
    again = ClassicConsumer(world, "ada", instance_id="ada")
    run_clients(world, again, old, rounds=20)
    assert kind(world) == "classic"
    check_fully_assigned(world, again, old)


def rejoin_as_classic(world: GroupHarness, *topics: str, version: int = 9):
    subscription = encode_versioned(ConsumerProtocolSubscription(topics=list(topics) or ["orders"]), 1)
    return world.join(instance_id="ada", protocols=(("range", subscription),), version=version).ok()


@pytest.mark.parametrize("fails_over", [False, True])
def test_static_member_downgrades_a_stable_group_without_a_rebalance(world: GroupHarness, fails_over: bool) -> None:
    new, old = Member(world, "ada-1", instance_id="ada"), ClassicConsumer(world, "bob")
    run_clients(world, new, old)
    partitions = sorted(new.assignment["orders"])
    new.leave(-2)
    joined = rejoin_as_classic(world)
    assert (joined.leader, joined.skip_assignment, len(joined.members)) == (joined.member_id, True, 2)
    if fails_over:
        world = world.restarted()
    assert (kind(world), world.state()) == ("classic", "Stable")
    synced = world.sync(joined.member_id, joined.generation_id, instance_id="ada").ok()
    [assigned] = decode_versioned(ConsumerProtocolAssignment, synced.assignment).assigned_partitions
    assert sorted(assigned.partitions) == partitions
    assert world.heartbeat(old.member_id, old.generation).error is ErrorCode.NONE


@pytest.mark.parametrize("cause", ["old client", "subscription", "partitions", "reconciling"])
def test_static_member_downgrades_with_a_rebalance(world: GroupHarness, cause: str) -> None:
    new, old = Member(world, "ada-1", instance_id="ada"), ClassicConsumer(world, "bob")
    run_clients(world, new, old)
    if cause == "partitions":
        world.topics.put("orders", 6)
    elif cause == "reconciling":
        run_clients(world, ClassicConsumer(world, "cyd"), rounds=3)
    topics = ["orders", "payments"] if cause == "subscription" else []
    joined = rejoin_as_classic(world, *topics, version=5 if cause == "old client" else 9)
    for coordinator in (world, world.restarted()):
        assert (kind(coordinator), coordinator.state()) == ("classic", "PreparingRebalance")
        synced = coordinator.sync(joined.member_id, joined.generation_id, instance_id="ada")
        assert synced.error is ErrorCode.REBALANCE_IN_PROGRESS


def test_downgraded_group_rebalances_after_coordinator_failover(world: GroupHarness) -> None:
    """The downgrade record leaves the departed member's partitions unassigned."""
    old, new = ClassicConsumer(world, "ada"), Member(world, "eve")
    run_clients(world, old, new)
    assert len(old.assignment["orders"]) == 2
    new.leave().ok()
    old.world = world.restarted()
    run_clients(old.world, old)
    assert kind(old.world) == "classic"
    check_fully_assigned(old.world, old)


def test_empty_group_takes_the_protocol_of_the_next_member(world: GroupHarness) -> None:
    new = Member(world, "ada")
    new.join()
    new.leave()
    old = ClassicConsumer(world, "bob")
    run_clients(world, old)
    assert kind(world) == "classic"
    check_fully_assigned(world, old)


def test_epochs_begin_again_when_an_empty_group_changes_its_protocol(world: GroupHarness) -> None:
    """As in Apache Kafka, it is a new group, so two members may own a partition in equal epochs."""
    first, second = ClassicConsumer(world, "ada"), ClassicConsumer(world, "bob")
    run_clients(world, first)
    run_clients(world, first, second)
    assert (first.generation, second.generation) == (2, 2)
    check_fully_assigned(world, first, second)
    first.leave().ok()
    second.leave().ok()
    new = Member(world, "eve")
    new.join().ok()
    assert new.epoch == 2
    check_fully_assigned(world, new)
    new.leave().ok()
    run_clients(world, first)
    assert first.generation == 1
    check_fully_assigned(world, first)


def test_migration_policy_can_forbid_conversion() -> None:
    world = GroupHarness(settings=NO_DELAY_SETTINGS, consumer_migration_policy="disabled")
    old, new = ClassicConsumer(world, "ada"), Member(world, "eve")
    run_clients(world, old)
    new.join().assert_error(ErrorCode.GROUP_ID_NOT_FOUND)
    world = GroupHarness(settings=NO_DELAY_SETTINGS, consumer_migration_policy="upgrade")
    old, new = ClassicConsumer(world, "ada"), Member(world, "eve")
    run_clients(world, old)
    run_clients(world, old, new)
    new.leave()
    run_clients(world, old)
    assert kind(world) == "consumer", "the policy forbids a downgrade"
    check_fully_assigned(world, old)


def test_group_with_another_protocol_type_is_not_converted(world: GroupHarness) -> None:
    world.join("g", protocol_type="connect", protocols=(("default", b"x"),), version=0)
    Member(world, "eve").join().assert_error(ErrorCode.GROUP_ID_NOT_FOUND)


def test_classic_member_is_removed_if_it_does_not_rejoin_in_time(world: GroupHarness) -> None:
    new, old = Member(world, "ada"), ClassicConsumer(world, "bob", rebalance_timeout_ms=3_000)
    run_clients(world, new, old)
    Member(world, "eve").join()
    for _ in range(10):
        world.heartbeat(old.member_id, old.generation)
        world.advance(500)
    world.heartbeat(old.member_id, old.generation).assert_error(ErrorCode.UNKNOWN_MEMBER_ID)


def test_pending_join_completes_only_when_the_upgrade_succeeds(world: GroupHarness) -> None:
    first = world.join(version=3)
    world.advance(0)
    assert not first.is_pending
    waits = world.join(version=3)
    waits.assert_pending()
    Member(world, "eve", regex="(").join().assert_error(ErrorCode.INVALID_REGULAR_EXPRESSION)
    waits.assert_pending()
    Member(world, "eve").join().ok()
    waits.assert_error(ErrorCode.REBALANCE_IN_PROGRESS)
    assert kind(world) == "consumer"


def test_upgrade_resolves_partitions_assigned_to_two_members(world: GroupHarness) -> None:
    old = [ClassicConsumer(world, "ada"), ClassicConsumer(world, "bob")]
    for client in old:
        client._assign = lambda members: {  # type: ignore[method-assign]
            m.member_id: _assigned({"orders": [0, 1, 99], "gone": [0]}) for m in members
        }
    run_clients(world, *old)
    new = Member(world, "eve")
    run_clients(world, *old, new, rounds=20)
    check_fully_assigned(world, *old, new)


def _assigned(own: dict[str, list[int]]) -> bytes:
    part = ConsumerProtocolAssignment.TopicPartition
    assignment = ConsumerProtocolAssignment(assigned_partitions=[part(topic=t, partitions=p) for t, p in own.items()])
    return encode_versioned(assignment, 1)


def test_classic_member_with_an_old_generation_is_rejected(world: GroupHarness) -> None:
    ada = ClassicConsumer(world, "ada")
    run_clients(world, ada, Member(world, "eve"))
    assert kind(world) == "consumer"
    world.heartbeat(ada.member_id, ada.generation).ok()
    world.heartbeat(ada.member_id, ada.generation - 1).assert_error(ErrorCode.ILLEGAL_GENERATION)
    world.sync(ada.member_id, ada.generation - 1).assert_error(ErrorCode.ILLEGAL_GENERATION)


@pytest.mark.parametrize(("sent", "kept"), [("north", "north"), ("", None)])
def test_converted_member_keeps_its_rack(world: GroupHarness, sent: str, kept: str | None) -> None:
    subscription = encode_versioned(ConsumerProtocolSubscription(topics=["orders"], rack_id=sent), 3)
    ada = world.consumer("ada", protocols=(("range", subscription),))
    ada.join()
    world.settle()
    ada.apply_join_response()
    ada.sync({}).ok()
    Member(world, "eve").join().ok()
    racks = {member.member_id: member.rack_id for member in world.machine.consumer.describe("g").members}
    assert racks[ada.member_id] == kept
