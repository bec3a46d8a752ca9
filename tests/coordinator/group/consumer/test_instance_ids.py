"""A member that rejoins with another instance ID releases its former one."""

from __future__ import annotations

import pytest

from tests.coordinator.group.consumer.members import Member
from tests.coordinator.group.harness import GroupHarness


@pytest.mark.parametrize("is_absent", [False, True])
def test_new_member_can_use_a_former_instance_id(is_absent: bool) -> None:
    world = GroupHarness()
    ada = Member(world, "ada", instance_id="one")
    ada.join().ok()
    ada.instance_id = "two"
    ada.join().ok()
    if is_absent:
        ada.leave(-2).ok()

    Member(world, "bob", instance_id="one").join().ok()

    members = world.machine.consumer.describe("g").members
    assert {member.member_id: member.instance_id for member in members} == {"ada": "two", "bob": "one"}
