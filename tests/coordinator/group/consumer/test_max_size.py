"""The size limit of a consumer group, for members of both protocols."""

import pytest

from blumfeld.protocol.errors import ErrorCode
from tests.coordinator.group.consumer.classic import ClassicConsumer
from tests.coordinator.group.consumer.members import Member
from tests.coordinator.group.harness import GroupHarness


def join(world, newcomer, other):
    """Let a member join, and run it and another member until the group is stable."""
    newcomer.join()
    for _ in range(8):
        world.advance(500)
        other.heartbeat()
        if isinstance(newcomer, Member):
            newcomer.heartbeat()
        else:
            newcomer.step()


@pytest.mark.parametrize("before", [Member, ClassicConsumer])
@pytest.mark.parametrize("after", [Member, ClassicConsumer])
def test_static_member_gets_its_place_back_in_a_full_group(before, after):
    world = GroupHarness(consumer_max_size=2)
    other, first = Member(world, "other"), before(world, "first", instance_id="ada")
    other.join()
    join(world, first, other)
    assignment = first.assignment
    assert assignment
    if before is Member:
        first.leave(-2)

    restarted = after(world, "restarted", instance_id="ada")
    join(world, restarted, other)
    assert restarted.assignment == assignment


def test_full_group_rejects_everyone_else():
    world = GroupHarness(consumer_max_size=1)
    Member(world, "first", instance_id="ada").join()
    Member(world, "twin", instance_id="ada").join().assert_error(ErrorCode.UNRELEASED_INSTANCE_ID)
    for instance_id in (None, "bob"):
        Member(world, "second", instance_id=instance_id).join().assert_error(ErrorCode.GROUP_MAX_SIZE_REACHED)
        world.join(instance_id=instance_id).assert_error(ErrorCode.GROUP_MAX_SIZE_REACHED)
