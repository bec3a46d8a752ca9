"""Where a group member starts in an assigned partition, and when it reports that as a jump."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from blumfeld.client.cluster import ClusterClient
from blumfeld.client.consumer import classic_membership
from blumfeld.client.consumer.consumer import EARLIEST, LATEST
from blumfeld.client.consumer.group_consumer import GroupConsumer
from blumfeld.client.consumer.membership import NO_MEMBER
from blumfeld.client.consumer.position import Cause
from blumfeld.client.coordinator import GroupCoordinator
from blumfeld.client.errors import ClientError
from blumfeld.client.producing import Message, Producer
from tests.helpers.simulated_kafka import simulated_kafka

END = 4


@pytest.fixture(scope="module")
def broker():
    with simulated_kafka() as client:
        yield client


class Member:
    """A consumer whose assignment the test changes. Its topic has the records up to END in each partition."""

    def __init__(self, broker, reset, *, reports_jumps=True):
        self.topic, self.jumps, self._universe = broker.topic(partitions=1), [], broker.universe
        self.cluster = ClusterClient(broker.universe.host("world").env(), broker.bootstrap_servers)
        membership = SimpleNamespace(
            member=NO_MEMBER,
            run=lambda _: asyncio.Event().wait(),
            leave=lambda: asyncio.sleep(0),
            on_commit_error=lambda *_: False,
        )
        on_jump = self._on_jump if reports_jumps else None
        self.consumer = GroupConsumer(
            self.cluster, self.topic, [self.topic], membership=membership, reset=reset, on_jump=on_jump
        )

    async def _on_jump(self, jump):
        self.jumps.append((jump.cause, jump.old_offset, jump.position.offset))
        return jump.position.offset

    async def fill(self, partition):
        messages = [Message(b"v", partition=partition)] * END
        await Producer(self.cluster).send(self.topic, messages, now_ms=self.cluster.env.clock.time_ms())

    async def change(self, action, partition=0, max_records=END):
        """Apply a change of the assignment, and return the offsets that the same poll reads."""
        change = action([(self.topic, partition)])
        _, records = await asyncio.gather(change, self.consumer.poll(max_records=max_records))
        return [record.offset for record in records]

    def run(self, story):
        async def main():
            try:
                async with self.consumer:
                    await self.fill(0)
                    return await story()
            finally:
                await self.cluster.close()

        return self._universe.run(main())


@pytest.mark.quick_sample(one_in=5)
@pytest.mark.parametrize(
    ("reports_jumps", "reset", "committed", "start"),
    [
        (True, EARLIEST, None, 0),
        (True, LATEST, None, END),
        (False, LATEST, None, END),
        (True, LATEST, 0, 0),
        (False, None, 1, 1),
    ],
)
def test_a_member_starts_at_the_committed_offset_or_else_by_its_policy(broker, reports_jumps, reset, committed, start):
    member = Member(broker, reset, reports_jumps=reports_jumps)

    async def story():
        await member.consumer.commit({} if committed is None else {(member.topic, 0): committed})
        offsets = await member.change(member.consumer.assign)
        assert member.consumer.has_fetched((member.topic, 0))
        return offsets

    assert (member.run(story), member.jumps) == (list(range(start, END)), [])


def test_a_member_without_an_offset_or_a_policy_fails(broker):
    member = Member(broker, None)
    with pytest.raises(ClientError, match=f"starting offset of {member.topic}-0"):
        member.run(lambda: member.change(member.consumer.assign))


@pytest.mark.parametrize(("reports_jumps", "start"), [(False, END), (True, 0)])
def test_a_member_that_reports_jumps_reads_an_added_partition_from_its_start(broker, reports_jumps, start):
    member = Member(broker, LATEST, reports_jumps=reports_jumps)

    async def story():
        await member.consumer.poll(0)
        await member.cluster.add_partitions(member.topic, 2)
        await member.fill(1)
        return await member.change(member.consumer.assign, 1)

    assert member.run(story) == list(range(start, END))


@pytest.mark.quick_sample(one_in=8)
@pytest.mark.parametrize(
    ("ending", "committed", "start", "is_jump"),
    [
        *((ending, None, 2, False) for ending in ("revoke", "lose")),
        *((ending, 2, 2, False) for ending in ("revoke", "lose")),
        *((ending, 1, 1, True) for ending in ("revoke", "lose")),
        ("revoke", 3, 3, False),
        ("lose", 3, 3, True),
    ],
)
def test_a_reassignment_is_a_jump_if_it_repeats_records_or_may_skip_some(broker, ending, committed, start, is_jump):
    member = Member(broker, EARLIEST)
    consumer = member.consumer

    async def story():
        assert await member.change(consumer.assign, max_records=2) == [0, 1]
        assert await member.change(getattr(consumer, ending), max_records=0) == []
        await consumer.commit({} if committed is None else {(member.topic, 0): committed})
        return await member.change(consumer.assign)

    assert (member.run(story), member.jumps) == (list(range(start, END)), [(Cause.REJOINED, 2, start)] * is_jump)


@pytest.mark.parametrize(("interval_s", "timeout_ms"), [(300, 300_000), (1.5, 1500), (None, 300_000)])
def test_a_rebalance_waits_for_a_member_as_long_as_its_poll_interval(monkeypatch, interval_s, timeout_ms):
    given = {}
    monkeypatch.setattr(classic_membership, "ClassicMembership", lambda *_, **options: given.update(options))
    GroupConsumer(None, "g", ["t"], max_poll_interval_s=interval_s)
    assert given == {"rebalance_timeout_ms": timeout_ms}


def test_a_commit_names_only_the_topics_and_partitions_that_exist(broker, monkeypatch):
    member, requests, send = Member(broker, EARLIEST), [], GroupCoordinator.send
    monkeypatch.setattr(GroupCoordinator, "send", lambda self, request: requests.append(request) or send(self, request))
    member.run(lambda: member.consumer.commit({(member.topic, 0): 1, (member.topic, 1): 1, ("missing", 0): 1}))
    named = [(topic.name, [each.partition_index for each in topic.partitions]) for topic in requests[-1].topics]
    assert named == [(member.topic, [0])]


def test_a_commit_fails_if_a_topic_has_another_error(broker):
    member = Member(broker, EARLIEST)
    with pytest.raises(ClientError, match="topic no name"):
        member.run(lambda: member.consumer.commit({("no name", 0): 1}))
