"""A member that rejoins with another instance ID releases its former one."""

from __future__ import annotations

import pytest

from blumfeld.protocol.errors import ErrorCode
from tests.coordinator.group.consumer.members import Member, heartbeat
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


@pytest.mark.parametrize("epoch", [1, -1, -2])
def test_former_instance_id_fences_others_until_its_member_leaves(epoch: int) -> None:
    world = GroupHarness()
    ada = Member(world, "ada", instance_id="one")
    ada.join().ok()
    ada.instance_id = "two"
    ada.join().ok()
    request = {"group_id": "g", "member_id": "bob", "instance_id": "one", "member_epoch": epoch}

    assert heartbeat(world, **request).error == ErrorCode.FENCED_INSTANCE_ID

    ada.leave().ok()
    assert heartbeat(world, **request).error == ErrorCode.UNKNOWN_MEMBER_ID


def test_leaving_member_releases_only_its_own_former_instance_id() -> None:
    world, names = GroupHarness(), ("ada", "bob", "eve")
    for name in names:
        Member(world, name, instance_id=f"former-{name}").join().ok()
        Member(world, name, instance_id=name).join().ok()
    world.remove("bob").ok()
    errors = [heartbeat(world, member_id="tom", instance_id=f"former-{name}", member_epoch=1).error for name in names]
    assert errors == [ErrorCode.FENCED_INSTANCE_ID, ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.FENCED_INSTANCE_ID]
