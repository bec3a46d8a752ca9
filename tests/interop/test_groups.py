"""Tests group membership, rebalances, commits and restarts with each third-party client."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from blumfeld.testing import Cluster
from blumfeld.testing.kafka import unique_name
from tests.helpers.waiting import wait_until
from tests.interop.assignments import PARTITIONS, owned_once
from tests.interop.clients.all import GROUP_CLIENTS
from tests.interop.clients.interface import TIMEOUT_S, Client, ProducerRecord

ROOT = Path(__file__).parents[2]


@pytest.fixture(params=GROUP_CLIENTS, ids=lambda kind: kind.name)
def client(request: pytest.FixtureRequest, durable_broker: Cluster) -> Client:
    kind: type[Client] = request.param
    return kind(durable_broker.bootstrap_servers)


@pytest.fixture
def topic(durable_broker: Cluster) -> str:
    return durable_broker.kafka.topic(partitions=PARTITIONS)


@pytest.fixture
def group() -> str:
    return unique_name("group")


@pytest.mark.parametrize("size", [1, 2, 5])
def test_each_partition_is_owned_by_exactly_one_member(
    client: Client, durable_broker: Cluster, topic: str, group: str, size: int
) -> None:
    members = [client.join(group, topic) for _ in range(size)]
    try:
        # Produce only after all members have joined, or a temporary owner would cause duplicate reads.
        durable_broker.kafka.wait_for_assignment(group, members=size, timeout=TIMEOUT_S)
        assert client.group_members(group) == size
        idle = max(0, size - PARTITIONS)
        wait_until(
            lambda: owned_once(members, topic) and sum(not m.assignment() for m in members) == idle,
            f"each partition is owned once, {idle} members are idle",
        )
        client.produce(topic, [ProducerRecord(str(n).encode(), partition=n % PARTITIONS) for n in range(30)])
        wait_until(
            lambda: sorted(int(r.value or b"-1") for m in members for r in m.received()) == list(range(30)),
            "every record is consumed exactly once",
        )
    finally:
        for member in members:
            member.close()


def test_joining_and_leaving_rebalance_partitions(client: Client, topic: str, group: str) -> None:
    first = client.join(group, topic)
    wait_until(lambda: owned_once([first], topic), "the first member owns all partitions")
    second = client.join(group, topic)
    wait_until(
        lambda: owned_once([first, second], topic) and bool(first.assignment() and second.assignment()),
        "both members have partitions",
    )
    second.close()
    wait_until(lambda: owned_once([first], topic), "the first member owns all partitions again")
    first.close()
    wait_until(lambda: client.group_members(group) == 0, "the group is empty")


@pytest.mark.slow
def test_partitions_of_a_killed_member_are_reassigned(
    client: Client, durable_broker: Cluster, topic: str, group: str
) -> None:
    survivor = client.join(group, topic)
    wait_until(lambda: owned_once([survivor], topic), "the first member owns all partitions")
    arguments = [client.name, durable_broker.bootstrap_servers, group, topic, "6000"]
    with subprocess.Popen(
        [sys.executable, "-m", "tests.interop.clients.victim", *arguments],
        stdout=subprocess.PIPE,
        cwd=ROOT,
    ) as victim:
        assert victim.stdout is not None
        assert victim.stdout.readline() == b"assigned\n"
        victim.kill()
    wait_until(lambda: owned_once([survivor], topic), "the surviving member owns all partitions")
    survivor.close()


@pytest.mark.parametrize("reset", ["earliest", "latest"])
def test_group_without_offsets_follows_auto_offset_reset(client: Client, topic: str, group: str, reset: str) -> None:
    client.produce(topic, [ProducerRecord(b"old", partition=0) for _ in range(3)])
    member = client.join(group, topic, reset=reset)
    wait_until(lambda: bool(member.assignment()), "the member has its assignment")

    def hears_of_new_ones() -> bool:
        client.produce(topic, [ProducerRecord(b"new", partition=0)])
        return any(record.value == b"new" for record in member.received())

    wait_until(hears_of_new_ones, "a new record is consumed")
    old = [record.offset for record in member.received() if record.value == b"old"]
    assert old == ([0, 1, 2] if reset == "earliest" else [])
    member.close()


def test_static_member_regains_its_assignment_after_restart(client: Client, topic: str, group: str) -> None:
    first, second = (client.join(group, topic, instance=name) for name in ("one", "two"))
    wait_until(
        lambda: owned_once([first, second], topic) and bool(first.assignment() and second.assignment()),
        "both members have partitions",
    )
    had = second.assignment()
    second.close()
    assert client.group_members(group) == 2  # a static member stays in the group until its session expires
    again = client.join(group, topic, instance="two")
    wait_until(lambda: again.assignment() == had, "the restarted member has its previous partitions")
    wait_until(lambda: owned_once([first, again], topic), "the other member has kept its partitions")
    again.close()
    first.close()


@pytest.mark.slow
@pytest.mark.parametrize("kind", [kind for kind in GROUP_CLIENTS if kind.can_cooperate], ids=lambda kind: kind.name)
def test_cooperative_rebalance_on_join_and_leave(
    kind: type[Client], durable_broker: Cluster, topic: str, group: str
) -> None:
    client = kind(durable_broker.bootstrap_servers)
    first = client.join(group, topic, cooperates=True)
    wait_until(lambda: owned_once([first], topic), "the first member owns all partitions")
    others = [client.join(group, topic, cooperates=True) for _ in range(2)]
    members = [first, *others]
    wait_until(
        lambda: owned_once(members, topic) and all(len(m.assignment()) == 1 for m in members),
        "each member owns one partition",
    )
    others[0].close()
    members.remove(others[0])
    wait_until(lambda: owned_once(members, topic), "the remaining members own all partitions")
    for member in members:
        member.close()


@pytest.mark.slow
@pytest.mark.parametrize("wait", [True, False], ids=["sync", "async"])
def test_new_member_resumes_from_committed_offset(client: Client, topic: str, group: str, wait: bool) -> None:
    client.produce(topic, [ProducerRecord(str(n).encode(), partition=0) for n in range(10)])
    first = client.join(group, topic)
    wait_until(lambda: len(first.received()) == 10, "10 records are consumed")
    first.commit(wait=wait)
    wait_until(lambda: client.committed(group, topic).get(0) == 10, "the offset is committed")
    first.close()
    client.produce(topic, [ProducerRecord(str(n).encode(), partition=0) for n in range(10, 15)])
    second = client.join(group, topic)
    wait_until(lambda: len(second.received()) >= 5, "the next 5 records are consumed")
    assert [record.value for record in second.received()] == [str(n).encode() for n in range(10, 15)]
    second.close()


@pytest.mark.slow
@pytest.mark.parametrize("kind", GROUP_CLIENTS, ids=lambda kind: kind.name)
def test_offsets_and_groups_survive_broker_restart(kind: type[Client], tmp_path: Path) -> None:
    with Cluster(data=tmp_path / "data", timeout_s=TIMEOUT_S) as cluster:
        topic, group = cluster.kafka.topic(partitions=PARTITIONS), unique_name("group")
        client = kind(cluster.bootstrap_servers)
        client.produce(topic, [ProducerRecord(str(n).encode(), partition=n % PARTITIONS) for n in range(30)])
        member = client.join(group, topic)
        wait_until(lambda: len(member.received()) == 30, "30 records are consumed")
        member.commit(wait=True)
        cluster.broker.restart()
        client.produce(topic, [ProducerRecord(str(n).encode(), partition=n % PARTITIONS) for n in range(30, 45)])
        wait_until(
            lambda: {int(r.value or b"-1") for r in member.received()} >= set(range(45)),
            "the member resumes after the restart",
        )
        assert client.committed(group, topic) == dict.fromkeys(range(PARTITIONS), 10)
        member.close()
        follower = client.join(group, topic)
        wait_until(lambda: len(follower.received()) >= 15, "a new member resumes from the committed offsets")
        assert sorted(int(r.value or b"-1") for r in follower.received()) == list(range(30, 45))
        follower.close()
