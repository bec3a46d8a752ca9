"""A streams member gets only the tasks of its target that other members have released."""

import pytest

from blumfeld.coordinator.group.streams import records
from blumfeld.coordinator.group.streams.group import StreamsGroup
from blumfeld.coordinator.group.streams.member import MemberState, StreamsMember
from blumfeld.coordinator.group.streams.reconciliation import reconciled
from blumfeld.coordinator.group.streams.tasks import NOTHING, Owned, Target

TASKS = {"0": (0, 1), "1": (2, 3)}
ROLES = {
    "active": Owned(active={name: dict.fromkeys(partitions, 1) for name, partitions in TASKS.items()}),
    "standby": Owned(standby=TASKS),
    "warmup": Owned(warmup=TASKS),
}


@pytest.mark.parametrize("role", ROLES)
@pytest.mark.parametrize("field", ["owned", "revoking"])
@pytest.mark.parametrize(("sibling", "stranger"), [("bob", "eve"), ("eve", "bob")])
def test_member_waits_for_tasks_that_its_process_has_in_any_role(role, field, sibling, stranger):
    group, ada = StreamsGroup("g"), StreamsMember("ada", process_id="here")
    group.put_member(StreamsMember(stranger, process_id="elsewhere", owned=ROLES["standby"]))
    group.put_member(StreamsMember(sibling, process_id="here", **{field: ROLES[role]}))
    waiting = reconciled(ada, 2, Target(standby=TASKS), group, NOTHING)
    assert waiting.state is MemberState.UNRELEASED_TASKS
    assert waiting.owned.is_empty

    group.remove_member(sibling)
    assert reconciled(waiting, 2, Target(standby=TASKS), group, NOTHING).owned.standby == TASKS


def listed(active):
    return [(name, list(epochs.items())) for name, epochs in active.items()]


def test_kept_and_new_tasks_are_sorted_and_have_their_own_assignment_epochs():
    names = "abcdefgh"
    ada = StreamsMember("ada", member_epoch=1, owned=Owned({name: {8: 1} for name in names}))
    after = reconciled(ada, 2, Target(dict.fromkeys(names, (1, 8))), StreamsGroup("g"), None)
    assert listed(after.owned.active) == [(name, [(1, 2), (8, 1)]) for name in names]


def test_kept_and_revoked_tasks_are_sorted():
    names = "abcdefgh"
    ada = StreamsMember("ada", member_epoch=1, owned=Owned({name: dict.fromkeys((1, 2, 8, 9), 1) for name in names}))
    after = reconciled(ada, 2, Target(dict.fromkeys(names, (1, 8))), StreamsGroup("g"), None)
    assert listed(after.owned.active) == [(name, [(1, 1), (8, 1)]) for name in names]
    assert listed(after.revoking.active) == [(name, [(2, 1), (9, 1)]) for name in names]


def test_tasks_and_tags_are_sorted_when_they_are_read_from_records():
    """Members are compared field by field, so another order would count as a change."""
    owned = Owned({"1": {8: 3, 1: 2}, "0": {0: 1}}, {"3": (8, 1), "2": (0,)})
    written, group = StreamsMember("ada", client_tags=(("z", "1"), ("a", "2")), owned=owned), StreamsGroup("g")
    group.replay(records.member("g", written))
    group.replay(records.current("g", written))
    read = group.members["ada"]
    assert read.client_tags == (("a", "2"), ("z", "1"))
    assert listed(read.owned.active) == [("0", [(0, 1)]), ("1", [(1, 2), (8, 3)])]
    assert list(read.owned.standby.items()) == [("2", (0,)), ("3", (1, 8))]
