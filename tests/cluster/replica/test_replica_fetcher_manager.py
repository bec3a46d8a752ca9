"""Metadata changes reach the fetcher of every leader that they concern."""

from unittest.mock import AsyncMock, Mock

import pytest

from blumfeld.cluster.replica import replica_fetcher
from blumfeld.cluster.replica.replica_fetcher_manager import ReplicaFetcherManager
from tests.cluster.fake_cluster import FakeCluster


class FakeFetcher(set):
    """The partitions that are followed from one leader."""

    follow, unfollow = set.add, set.remove

    def __init__(self):
        self.send_changes_soon, self.resume, self.restart, self.stop = Mock(), Mock(), Mock(), AsyncMock()


@pytest.fixture
def fetchers(monkeypatch):
    fetchers = {leader: FakeFetcher() for leader in (2, 3, 4)}
    monkeypatch.setattr(replica_fetcher, "ReplicaFetcher", lambda env, leader, *_: fetchers[leader])
    return fetchers


@pytest.fixture
async def manager(fetchers):
    """A manager that follows one partition from each of three leaders."""
    member = FakeCluster(1)[1]
    manager = ReplicaFetcherManager(Mock(), member.replicas.config, member.membership, "PLAINTEXT", Mock(), Mock())
    for leader in fetchers:
        manager.follow(Mock(leader_id=leader, is_leader=False))
    yield manager
    await manager.stop()


def called(fetchers, method):
    return [leader for leader, fetcher in fetchers.items() if getattr(fetcher, method).called]


async def test_only_the_fetchers_without_partitions_are_stopped(manager, fetchers):
    for partition in fetchers[3] | fetchers[4]:
        manager.unfollow(partition)
    manager.drop_idle()
    assert called(fetchers, "stop") == [3, 4]


async def test_only_the_fetchers_of_changed_brokers_resume(manager, fetchers):
    manager.brokers_changed([0, 2, 4])
    assert called(fetchers, "resume") == [2, 4]


async def test_new_metadata_a_registration_and_the_stop_reach_all_fetchers(manager, fetchers):
    manager.drop_idle()
    assert called(fetchers, "send_changes_soon") == [2, 3, 4]
    manager.on_registered()
    assert called(fetchers, "restart") == [2, 3, 4]
    await manager.stop()
    assert called(fetchers, "stop") == [2, 3, 4]
