"""The simple assignor of share groups."""

from collections import Counter
from math import ceil

import pytest

from blumfeld.coordinator.group.modern.assignors.spec import (
    STEPS_BETWEEN_YIELDS,
    GroupSpec,
    MemberSpec,
    run_to_completion,
)
from blumfeld.coordinator.group.share.simple import assign_simple

TOPIC = b"t" * 16
OTHER = b"u" * 16


@pytest.mark.parametrize(("members", "partitions"), [(1, 3), (2, 4), (3, 7), (4, 4), (4, 2), (5, 3), (7, 2)])
def test_partitions_have_equally_many_members_and_members_a_fair_share(members, partitions) -> None:
    group = {f"member-{n}": MemberSpec([TOPIC], {}) for n in range(members)}
    spec = GroupSpec(group, {TOPIC: partitions}, is_homogeneous=True)
    shares = [share[TOPIC] for share in run_to_completion(assign_simple(spec, {TOPIC: range(partitions)})).values()]
    members_by_partition = Counter(partition for share in shares for partition in share)
    assert members_by_partition == dict.fromkeys(range(partitions), ceil(members / partitions))
    assert max(map(len, shares)) - min(map(len, shares)) <= 1


def start_assignor(previous, assignable):
    members = {name: MemberSpec(list(assignable), target) for name, target in previous.items()}
    counts = {topic_id: len(partitions) for topic_id, partitions in assignable.items()}
    return assign_simple(GroupSpec(members, counts, is_homogeneous=True), assignable)


def test_balanced_members_keep_all_of_their_partitions() -> None:
    previous = {
        "ada": {TOPIC: (4, 5), OTHER: (1,)},
        "bob": {TOPIC: (2, 3), OTHER: (2,)},
        "eve": {TOPIC: (0, 1), OTHER: (0,)},
    }
    assert run_to_completion(start_assignor(previous, {TOPIC: range(6), OTHER: range(3)})) == previous


def test_new_partitions_go_to_the_members_in_turn() -> None:
    assigned = run_to_completion(start_assignor({"ada": {}, "bob": {}, "eve": {}}, {TOPIC: [5, 4, 3, 2, 1, 0]}))
    assert assigned == {"ada": {TOPIC: (0, 3)}, "bob": {TOPIC: (1, 4)}, "eve": {TOPIC: (2, 5)}}


def test_further_member_of_a_partition_is_one_that_does_not_have_it_yet() -> None:
    previous = {name: {TOPIC: (0,)} if name in "ad" else {} for name in "abcdefg"}
    shares = run_to_completion(start_assignor(previous, {TOPIC: range(3)})).values()
    assert Counter(partition for share in shares for partition in share[TOPIC]) == {0: 3, 1: 3, 2: 3}


@pytest.mark.parametrize("is_assigned", [False, True])
def test_assignor_pauses_after_many_new_or_kept_partitions(is_assigned) -> None:
    partitions = tuple(range(STEPS_BETWEEN_YIELDS + 1))
    previous = {"ada": {TOPIC: partitions} if is_assigned else {}}
    assert len(list(start_assignor(previous, {TOPIC: partitions}))) == 1
