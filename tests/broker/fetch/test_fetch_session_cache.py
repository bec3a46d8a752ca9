"""Tests for the broker's incremental fetch session cache (KIP-227)."""

from __future__ import annotations

import pytest

from blumfeld.broker.fetch.fetch_session_cache import FetchPlan, FetchSessionCache
from blumfeld.concurrency import budgets
from blumfeld.env.entropy import SeededEntropy
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.fetch import FetchRequest
from tests.cluster.fake_cluster import FakeCluster
from tests.helpers.simulated_broker import build_struct

NAMES_VERSION = 12
IDS_VERSION = 17


@pytest.fixture
def world() -> FakeCluster:
    world = FakeCluster(1)
    world.create_topic([1], partitions=4)
    return world


class Reader:
    """A consumer or follower that tracks its session ID and epoch."""

    def __init__(
        self, world: FakeCluster, sessions: FetchSessionCache, *, replica_id: int = -1, broker_epoch: int = -1
    ) -> None:
        self.world = world
        self.sessions = sessions
        self.replica_id = replica_id
        self.broker_epoch = broker_epoch
        self.id = 0
        self.epoch = 0

    def fetch(
        self, *indexes: int, forget: tuple[int, ...] = (), version: int = IDS_VERSION, offset: int = 0
    ) -> FetchPlan:
        topic_id = self.world.image.topics.get("t").id
        asked = FetchRequest.Topic.Partition
        request = FetchRequest(
            max_wait_ms=0,
            min_bytes=0,
            session_id=self.id,
            session_epoch=self.epoch,
            topics=[
                FetchRequest.Topic(
                    topic="t",
                    topic_id=topic_id,
                    partitions=[asked(partition=i, fetch_offset=offset, partition_max_bytes=1000) for i in indexes],
                )
            ]
            if indexes
            else [],
            forgotten_topics_data=[FetchRequest.ForgottenTopic(topic="t", topic_id=topic_id, partitions=list(forget))]
            if forget
            else [],
        )
        plan = self.sessions.begin(
            request,
            version,
            replica_id=self.replica_id,
            broker_epoch=self.broker_epoch,
            replicas=self.world[1].replicas,
            entropy=SeededEntropy(len(self.sessions)),
            now=self.world.clock.monotonic(),
        )
        if plan.session is not None:
            self.id, self.epoch = plan.session.id, plan.session.epoch
        return plan


def test_full_request_creates_a_session_for_incremental_requests(world: FakeCluster) -> None:
    reader = Reader(world, FetchSessionCache())
    plan = reader.fetch(0, 1, 2)
    assert plan.session is not None
    assert [entry.index for entry in plan.entries] == [0, 1, 2]
    plan.session.ready.clear()
    plan = reader.fetch(1, offset=5)
    assert plan.incremental
    assert [(entry.index, entry.offset) for entry in plan.entries] == [(1, 5)]
    assert len(plan.session.entries if plan.session else ()) == 3


def test_partitions_are_added_and_forgotten(world: FakeCluster) -> None:
    reader = Reader(world, FetchSessionCache())
    reader.fetch(0, 1)
    plan = reader.fetch(3, forget=(0,))
    assert plan.session is not None
    assert sorted(entry.index for entry in plan.session.entries.values()) == [1, 3]


def test_isr_change_does_not_mark_follower_partitions_ready() -> None:
    world = FakeCluster(3)
    world.create_topic([1, 2, 3], partitions=2)
    world.replicate()
    session = next(iter(world[1].broker.fetch_sessions._sessions.values()))
    assert not session.ready
    world.change(0, isr=[1, 2])
    assert not session.ready
    world[1].produce("a", index=0)
    assert [entry.index for entry in session.ready] == [0]


def test_session_closes_when_all_partitions_are_forgotten(world: FakeCluster) -> None:
    sessions = FetchSessionCache()
    reader = Reader(world, sessions)
    reader.fetch(0)
    plan = reader.fetch(forget=(0,))
    assert plan.session is None
    assert len(sessions) == 0


def test_unknown_session_and_wrong_epoch_are_rejected(world: FakeCluster) -> None:
    reader = Reader(world, FetchSessionCache())
    reader.fetch(0)
    reader.epoch += 1
    assert reader.fetch().error is ErrorCode.INVALID_FETCH_SESSION_EPOCH
    reader.id += 1
    assert reader.fetch().error is ErrorCode.FETCH_SESSION_ID_NOT_FOUND


def test_session_cannot_mix_topic_names_and_ids(world: FakeCluster) -> None:
    reader = Reader(world, FetchSessionCache())
    reader.fetch(0, version=NAMES_VERSION)
    assert reader.fetch(version=IDS_VERSION).error is ErrorCode.FETCH_SESSION_TOPIC_ID_ERROR


def test_new_full_request_replaces_the_old_session(world: FakeCluster) -> None:
    sessions = FetchSessionCache()
    reader = Reader(world, sessions)
    first = reader.fetch(0).session
    reader.epoch = 0
    second = reader.fetch(0).session
    assert first is not None
    assert second is not None
    assert second is not first
    assert len(sessions) == 1


def test_final_epoch_closes_the_session_without_creating_one(world: FakeCluster) -> None:
    sessions = FetchSessionCache()
    reader = Reader(world, sessions)
    reader.fetch(0)
    reader.epoch = -1
    assert reader.fetch(0, 1).session is None
    assert len(sessions) == 0


def test_versions_before_7_create_no_session(world: FakeCluster) -> None:
    assert Reader(world, FetchSessionCache()).fetch(0, version=6).session is None


def test_epochs_wrap_to_one(world: FakeCluster) -> None:
    reader = Reader(world, FetchSessionCache())
    session = reader.fetch(0).session
    assert session is not None
    session.epoch = reader.epoch = 0x7FFFFFFF
    reader.fetch()
    assert session.epoch == 1


def test_append_marks_the_session_entry_ready(world: FakeCluster) -> None:
    reader = Reader(world, FetchSessionCache())
    plan = reader.fetch(0, 1)
    session = plan.session
    assert session is not None
    for entry in plan.entries:
        entry.locate(world[1].replicas, by_id=True)
    session.ready.clear()
    world[1].produce("a", index=1)
    assert [entry.index for entry in session.ready] == [1]
    assert session.signal in world[1].woken
    reader.fetch(forget=(1,))
    session.ready.clear()
    world[1].produce("a", index=1)
    assert not session.ready


def test_dropped_session_stops_watching_partitions(world: FakeCluster) -> None:
    sessions = FetchSessionCache()
    plan = Reader(world, sessions).fetch(0)
    assert plan.session is not None
    for entry in plan.entries:
        entry.locate(world[1].replicas, by_id=True)
    assert len(world[1].partition().watchers) == 1
    sessions.drop(plan.session.id, world[1].replicas)
    assert world[1].partition().watchers == ()


def test_large_dropped_session_is_cleaned_up_by_later_fetches(
    world: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(budgets, "FETCH_SESSION_CLEANUP_PARTITIONS", 3)
    sessions, replicas = FetchSessionCache(), world[1].replicas
    plans = [Reader(world, sessions).fetch(0, 1, 2, 3) for _ in range(2)]
    for plan in plans:
        assert plan.session is not None
        for entry in plan.entries:
            entry.locate(replicas, by_id=True)
        sessions.drop(plan.session.id, replicas)
    watching = []
    for _ in range(3):
        watching.append(sum(len(partition.watchers) for partition in replicas.all()))
        world[1].produce("a")  # Leftover watchers must not break appends.
        Reader(world, sessions).fetch(version=6)
    assert watching == [2, 0, 0]


def test_recreating_large_sessions_does_not_leak_watchers(world: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(budgets, "FETCH_SESSION_CLEANUP_PARTITIONS", 1)
    reader, replicas, watching = Reader(world, FetchSessionCache()), world[1].replicas, []
    for _ in range(6):
        reader.epoch = 0
        for entry in reader.fetch(0, 1, 2, 3).entries:
            entry.locate(replicas, by_id=True)
        watching.append(sum(len(partition.watchers) for partition in replicas.all()))
    assert watching == [4, 7, 7, 7, 7, 7]


# --- limits -------------------------------------------------------------------------------------------------------


def test_full_cache_creates_no_session(world: FakeCluster) -> None:
    sessions = FetchSessionCache(slots=2)
    readers = [Reader(world, sessions) for _ in range(3)]
    assert [reader.fetch(0).session is not None for reader in readers] == [True, True, False]


def test_session_idle_for_two_minutes_can_be_evicted(world: FakeCluster) -> None:
    sessions = FetchSessionCache(slots=2)
    first, second, third = (Reader(world, sessions) for _ in range(3))
    first.fetch(0)
    second.fetch(0)
    world.clock.advance(121)
    first.fetch()
    assert third.fetch(0).session is not None
    assert second.fetch().error is ErrorCode.FETCH_SESSION_ID_NOT_FOUND
    assert first.fetch().error is ErrorCode.NONE


def test_followers_evict_consumers_but_not_other_followers(world: FakeCluster) -> None:
    sessions = FetchSessionCache(slots=2)
    consumer = Reader(world, sessions)
    consumer.fetch(0)
    followers = [Reader(world, sessions, replica_id=node) for node in (2, 3, 4)]
    assert [follower.fetch(0).session is not None for follower in followers] == [True, True, False]
    assert consumer.fetch().error is ErrorCode.FETCH_SESSION_ID_NOT_FOUND


def test_new_follower_session_closes_its_overlapping_sessions(world: FakeCluster) -> None:
    sessions = FetchSessionCache()
    follower, its_other_fetcher, another = (Reader(world, sessions, replica_id=node) for node in (2, 2, 3))
    follower.fetch(0, 1)
    its_other_fetcher.fetch(2)
    another.fetch(0)
    Reader(world, sessions, replica_id=2).fetch(1)  # This could be a delayed duplicate request.
    assert [reader.fetch().error for reader in (follower, its_other_fetcher, another)] == [
        ErrorCode.FETCH_SESSION_ID_NOT_FOUND,
        ErrorCode.NONE,
        ErrorCode.NONE,
    ]


def test_adding_a_partition_closes_the_overlapping_follower_session(world: FakeCluster) -> None:
    """A follower with thousands of partitions adds them over several requests."""
    sessions = FetchSessionCache()
    lost, follower, its_other_fetcher = (Reader(world, sessions, replica_id=2) for _ in range(3))
    lost.fetch(0)
    its_other_fetcher.fetch(3)
    follower.fetch(1, 2)
    assert follower.fetch(0).error is ErrorCode.NONE
    assert [reader.fetch().error for reader in (lost, follower, its_other_fetcher)] == [
        ErrorCode.FETCH_SESSION_ID_NOT_FOUND,
        ErrorCode.NONE,
        ErrorCode.NONE,
    ]


def test_all_partitions_are_rechecked_after_a_long_follower_pause(world: FakeCluster) -> None:
    """The follower may have been fenced meanwhile, and it never lists an idle partition again."""
    follower = Reader(world, FetchSessionCache(), replica_id=2)
    follower.fetch(0, 1).session.ready.clear()
    assert not follower.fetch().entries
    world.clock.advance(world[1].replicas.max_lag_s + 1)
    assert len(follower.fetch().entries) == 2


def test_stale_broker_epoch_cannot_close_the_session_of_a_newer_one(world: FakeCluster) -> None:
    sessions = FetchSessionCache()
    former, successor = (Reader(world, sessions, replica_id=2, broker_epoch=epoch) for epoch in (7, 8))
    former.fetch(0)
    successor.fetch(0)
    assert former.fetch().error is ErrorCode.FETCH_SESSION_ID_NOT_FOUND
    former.id = former.epoch = 0
    former.fetch(0)
    assert successor.fetch().error is ErrorCode.NONE


def test_all_partitions_are_read_again_after_a_response_that_was_not_sent(world: FakeCluster) -> None:
    reader = Reader(world, FetchSessionCache())
    session = reader.fetch(0, 2).session
    session.ready.clear()
    session.resend_all()
    assert [entry.index for entry in reader.fetch().entries] == [0, 2]


def test_session_adds_and_forgets_the_partitions_of_several_topics(world: FakeCluster) -> None:
    session = Reader(world, FetchSessionCache()).fetch(0, version=NAMES_VERSION).session
    partitions = [{"partition": index} for index in range(3)]
    added = {"topics": [{"topic": name, "partitions": partitions} for name in "tu"]}
    forgotten = {"forgotten_topics_data": [{"topic": name, "partitions": [9, 0, 2]} for name in "tu"]}
    for fields in (added, forgotten):
        session.update(build_struct(FetchRequest, fields, NAMES_VERSION), world[1].replicas)
    assert list(session.entries) == [("t", 1), ("u", 1)]
