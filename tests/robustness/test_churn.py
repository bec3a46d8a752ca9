"""Runs a minimal churn test; `python -m tests.robustness.churn` runs larger ones with other seeds."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from blumfeld.testing import Cluster
from tests.robustness.churn import Group, Member, run
from tests.robustness.churn_member import LIBRDKAFKA


@pytest.mark.slow
@pytest.mark.parametrize("groups", [("eager", "consumer"), ("share",)], ids=" and ".join)
def test_groups_stay_consistent_while_members_join_and_leave(groups: tuple[str, ...]) -> None:
    run(3, seed=7, groups=groups, members=5)


@pytest.mark.parametrize(
    ("group", "stays", "is_wrong"),
    [
        ("both", (), False),
        ("both", ("ada",), True),
        ("both", ("bob",), True),
        ("eager", (), True),
    ],
    ids=["group was empty", "owner remains", "another member remains", "single protocol"],
)
def test_two_owners_in_one_epoch_are_a_violation_unless_epochs_restarted(
    group: str, stays: tuple[str, ...], is_wrong: bool
) -> None:
    """Epochs restart in a group with both protocols after it has been empty."""
    members: dict[str, Any] = {name: SimpleNamespace(kind=name, owned=[]) for name in ("ada", "bob", "eve")}
    told = Group(group, "topic", members=list(members.values()))
    told.handle_event(members["ada"], "owns", 2, [0], [0])
    told.handle_event(members["bob"], "owns", 2, [1], [1])
    told.members = [members[name] for name in (*stays, "eve")]
    told.handle_event(members["eve"], "owns", 2, [0], [0])
    assert bool(told.errors) == is_wrong


@pytest.mark.parametrize("kind", LIBRDKAFKA)
def test_librdkafka_member_recovers_if_its_offset_fetch_reaches_a_former_coordinator(kind):
    with Cluster(1) as cluster:
        kafka = cluster.kafka
        group = Group(kind, kafka.topic("orders", partitions=1))
        kafka.produce(group.topic, "1")
        with cluster.fault("offset_fetch", error="NOT_COORDINATOR", client_id="rdkafka", times=1) as fault:
            member = Member(group, kind, {}, cluster.bootstrap_servers, "")
            try:
                kafka.wait_until_consumed(group.name, group.topic, timeout=60)
            finally:
                member.kill()
            assert fault.times == 1
