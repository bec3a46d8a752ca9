"""The simple assignor of share groups."""

from collections import Counter
from math import ceil

import pytest

from blumfeld.coordinator.group.modern.assignors.spec import GroupSpec, MemberSpec, run_to_completion
from blumfeld.coordinator.group.share.simple import assign_simple

TOPIC = b"t" * 16


@pytest.mark.parametrize(("members", "partitions"), [(1, 3), (2, 4), (3, 7), (4, 4), (4, 2), (5, 3), (7, 2)])
def test_partitions_have_equally_many_members_and_members_a_fair_share(members, partitions) -> None:
    group = {f"member-{n}": MemberSpec([TOPIC], {}) for n in range(members)}
    spec = GroupSpec(group, {TOPIC: partitions}, is_homogeneous=True)
    shares = [share[TOPIC] for share in run_to_completion(assign_simple(spec, {TOPIC: range(partitions)})).values()]
    members_by_partition = Counter(partition for share in shares for partition in share)
    assert members_by_partition == dict.fromkeys(range(partitions), ceil(members / partitions))
    assert max(map(len, shares)) - min(map(len, shares)) <= 1
