"""Reporting the log directory of each replica to the controller, with batching and retries."""

from __future__ import annotations

import asyncio
from typing import Any, cast

import pytest

from blumfeld.cluster.membership.controller_channel import ControllerUnavailable
from blumfeld.cluster.metadata.cluster import ClusterImage
from blumfeld.cluster.metadata.directories import LOST_DIRECTORY
from blumfeld.cluster.replica import directory_assignments
from blumfeld.cluster.replica.directory_assignments import DirectoryAssignments
from blumfeld.cluster.replica.follower_state import Membership
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.assign_replicas_to_dirs import AssignReplicasToDirsResponse
from tests.cluster.fake_cluster import FakeCluster
from tests.helpers.waiting import until

A, B = b"a" * 16, b"b" * 16
TOPIC = b"t" * 16


class Controller:
    """A fake controller that records directory assignments."""

    def __init__(self) -> None:
        self.requests: list[Any] = []
        self.failures: list[Any] = []
        self.known: dict[tuple[bytes, int], bytes] = {}

    async def send(self, request: Any, *, timeout_ms: float) -> AssignReplicasToDirsResponse:
        await asyncio.sleep(0)
        self.requests.append(request)
        if self.failures:
            failure = self.failures.pop(0)
            if isinstance(failure, Exception):
                raise failure
            return AssignReplicasToDirsResponse(error_code=failure, directories=[])
        response = AssignReplicasToDirsResponse.Directory
        directories = []
        for directory in request.directories:
            topics = []
            for topic in directory.topics:
                for partition in topic.partitions:
                    self.known[topic.topic_id, partition.partition_index] = directory.id
                partitions = [
                    response.Topic.Partition(partition_index=p.partition_index, error_code=0) for p in topic.partitions
                ]
                topics.append(response.Topic(topic_id=topic.topic_id, partitions=partitions))
            directories.append(response(id=directory.id, topics=topics))
        return AssignReplicasToDirsResponse(error_code=0, directories=directories)


def assignments() -> tuple[Controller, DirectoryAssignments]:
    controller = Controller()
    return controller, DirectoryAssignments(cast(Any, controller), Membership(1, ClusterImage()))


async def settled(manager: DirectoryAssignments) -> None:
    await until(lambda: manager._sender is None)


async def test_simultaneous_assignments_share_one_request() -> None:
    controller, manager = assignments()
    directories = {(TOPIC, 0): B, (TOPIC, 1): A, (TOPIC, 2): A, (b"u" * 16, 0): A}
    for replica, directory in directories.items():
        manager.submit(*replica, directory)
    await settled(manager)
    assert controller.known == directories
    assert len(controller.requests) == 1


async def test_assignment_changed_during_a_request_is_sent_again() -> None:
    controller, manager = assignments()
    manager.submit(TOPIC, 0, A)
    await asyncio.sleep(0)
    manager.submit(TOPIC, 0, B)
    await settled(manager)
    assert controller.known == {(TOPIC, 0): B}


async def test_assignment_is_retried_until_it_succeeds() -> None:
    controller, manager = assignments()
    controller.failures = [ControllerUnavailable("away"), ErrorCode.STALE_BROKER_EPOCH]
    manager.submit(TOPIC, 0, A)
    await settled(manager)
    assert controller.known == {(TOPIC, 0): A}
    assert len(controller.requests) == 3


async def test_unavailable_controller_is_retried_after_a_backoff(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(directory_assignments, "RETRY_BACKOFF_S", 3_600)
    controller, manager = assignments()
    controller.failures = [ControllerUnavailable("unsupported request")] * 10
    manager.submit(TOPIC, 0, A)
    for _ in range(50):
        await asyncio.sleep(0)
    await manager.stop()
    assert len(controller.requests) == 1


async def test_stop_leaves_no_task() -> None:
    _, manager = assignments()
    manager.submit(TOPIC, 0, A)
    await manager.stop()
    manager.submit(TOPIC, 1, A)
    assert asyncio.all_tasks() == {asyncio.current_task()}


def test_replica_in_another_directory_than_in_metadata_is_reported() -> None:
    world = FakeCluster(1)
    world[1].logs.directory_of = lambda log: A  # type: ignore[method-assign]
    topic_id = world.create_topic([1])
    assert world[1].directories == {(topic_id, 0): A}


async def test_wait_ends_only_when_the_last_lost_replica_is_acknowledged(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(directory_assignments, "MAX_PER_REQUEST", 1)
    monkeypatch.setattr(directory_assignments, "RETRY_BACKOFF_S", 0)
    controller, manager = assignments()
    for index in range(2):
        manager.submit(TOPIC, index, LOST_DIRECTORY)
    await manager.wait_for_lost_replica_reports()
    assert list(controller.known) == [(TOPIC, 0), (TOPIC, 1)]
