"""Share group start offsets: initialization on join, alteration and deletion."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from types import SimpleNamespace
from typing import Any, cast

import pytest

from blumfeld.coordinator.group.member import Client
from blumfeld.coordinator.group.share_group_service import ShareGroupCoordinator
from blumfeld.coordinator.share.machine import DeleteResult, InitializeResult, error_result
from blumfeld.coordinator.share.state import ShareKey
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.alter_share_group_offsets import AlterShareGroupOffsetsRequest
from blumfeld.protocol.messages.delete_share_group_offsets import DeleteShareGroupOffsetsRequest
from blumfeld.protocol.messages.share_group_heartbeat import ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse
from tests.coordinator.group.harness import CapturedResponse, GroupHarness
from tests.coordinator.group.share.members import Member
from tests.coordinator.group.share.settings import NO_DELAY_SETTINGS
from tests.helpers.waiting import until

pytestmark = pytest.mark.usefixtures("virtual_time")


class Harness:
    """A share group service with a fake coordinator runtime and a fake state persister."""

    def __init__(self) -> None:
        self.world = GroupHarness(settings=NO_DELAY_SETTINGS)
        self.runtime = self
        self.is_replicated = False
        self.stored: dict[tuple[str, int], int] = {}
        """The start offset of each topic and partition that has share state."""
        self.error = ErrorCode.NONE
        self.failing_once: set[int] = set()
        """The partitions whose next initialization or deletion fails."""
        self.error_afterwards = ErrorCode.NONE
        """The error of group log appends after the share state has been initialized."""
        topics = {
            name: SimpleNamespace(name=name, id=topic.id, partitions=range(topic.partition_count))
            for name, topic in self.world.topics.topics.items()
        }
        by_id = {topic.id: topic for topic in topics.values()}
        replicas = SimpleNamespace(image=SimpleNamespace(topics=SimpleNamespace(get=topics.get, get_by_id=by_id.get)))
        self.groups = ShareGroupCoordinator(cast(Any, self), cast(Any, self), cast(Any, replicas))

    @property
    def starts(self) -> dict[int, int]:
        """The start offset of each partition of `orders`."""
        return {partition: start for (topic, partition), start in self.stored.items() if topic == "orders"}

    # Fake runtime and persister.

    def partition_for(self, group_id: str) -> int:
        return 0

    def read(self, index: int, look: Callable[[Any], Any], refuse: Callable[[ErrorCode], Any]) -> Any:
        return look(self.world.machine)

    def request(self, index: int, decide: Callable[..., Any], refuse: Callable[[ErrorCode], Any]) -> Any:
        ticket = CapturedResponse()
        self.world.apply_decision(decide(self.world.machine, ticket, self.world.now_ms), ticket)
        response = ticket.response if ticket.failure is None else refuse(ticket.failure)
        if not self.is_replicated:
            return response
        reply = asyncio.get_running_loop().create_future()
        asyncio.get_running_loop().call_soon(reply.set_result, response)
        return reply

    async def initialize(self, starts: Mapping[ShareKey, int], state_epoch: int) -> dict[ShareKey, InitializeResult]:
        await asyncio.sleep(0)
        self.world.append_error = self.error_afterwards
        results = {}
        for key, start in starts.items():
            error = self._next_error(key)
            if not error:
                self.stored[self._named(key)] = start
            results[key] = error_result(InitializeResult, key.partition, error)
        return results

    async def delete(self, keys: list[ShareKey]) -> dict[ShareKey, DeleteResult]:
        self.world.append_error = self.error_afterwards
        results = {key: error_result(DeleteResult, key.partition, self._next_error(key)) for key in keys}
        for key, result in results.items():
            if not result.error_code:
                self.stored.pop(self._named(key), None)
        return results

    def _next_error(self, key: ShareKey) -> ErrorCode:
        error = ErrorCode.COORDINATOR_NOT_AVAILABLE if key.partition in self.failing_once else self.error
        self.failing_once.discard(key.partition)
        return error

    def _named(self, key: ShareKey) -> tuple[str, int]:
        return self.world.topics.topic_by_id(key.topic_id).name, key.partition

    # Requests.

    async def beat(self, member: str, epoch: int = 0, topics=("orders",), group_id="g") -> ShareGroupHeartbeatResponse:
        names = list(topics) if epoch == 0 else None
        request = ShareGroupHeartbeatRequest(
            group_id=group_id, member_id=member, member_epoch=epoch, subscribed_topic_names=names
        )
        reply = self.groups.heartbeat(request, Client("client", "/127.0.0.1"))
        response = reply if isinstance(reply, ShareGroupHeartbeatResponse) else await reply
        assert not response.error_code, response.error_message
        return response

    async def move(self, start: int) -> tuple[int, int]:
        """Alter the start offset of partition 1 and return the top-level and partition error codes."""
        topic = AlterShareGroupOffsetsRequest.Topic
        asked = topic(topic_name="orders", partitions=[topic.Partition(partition_index=1, start_offset=start)])
        response = await self.groups.alter_offsets(AlterShareGroupOffsetsRequest(group_id="g", topics=[asked]))
        return response.error_code, response.responses[0].partitions[0].error_code if response.responses else 0


@pytest.mark.parametrize("is_replicated", [False, True])
async def test_a_member_has_partitions_with_its_first_heartbeat(*, is_replicated: bool) -> None:
    harness = Harness()
    harness.is_replicated = is_replicated
    response = await harness.beat("ada")
    assert response.assignment is not None
    assert [list(topic.partitions) for topic in response.assignment.topic_partitions] == [[0, 1, 2, 3]]


async def test_failed_offset_alteration_keeps_the_previous_start_offset() -> None:
    harness = Harness()
    await harness.beat("ada")
    await harness.beat("ada", -1)
    assert await harness.move(50) == (0, 0)
    harness.error = ErrorCode.COORDINATOR_NOT_AVAILABLE
    assert await harness.move(70) == (0, ErrorCode.COORDINATOR_NOT_AVAILABLE)
    harness.error = ErrorCode.NONE
    assert (await harness.beat("bob")).assignment is not None
    assert harness.starts == {0: -1, 1: 50, 2: -1, 3: -1}
    group = harness.world.machine.share.group("g")
    assert group is not None
    assert not group.states.initializing


async def test_offset_alteration_fails_if_the_group_record_cannot_be_written() -> None:
    harness = Harness()
    harness.error_afterwards = ErrorCode.NOT_COORDINATOR
    assert await harness.move(50) == (ErrorCode.NOT_COORDINATOR, 0)


@pytest.mark.parametrize("is_replicated", [False, True])
@pytest.mark.parametrize("failing", ["error", "error_afterwards"], ids=["share state", "group record"])
async def test_heartbeats_repeat_a_failed_initialization(failing: str, *, is_replicated: bool) -> None:
    harness = Harness()
    harness.is_replicated = is_replicated
    setattr(harness, failing, ErrorCode.COORDINATOR_NOT_AVAILABLE)
    epoch = (await harness.beat("ada")).member_epoch
    for _ in range(3):
        await until(lambda: not harness.groups._initializations)
        assert harness.groups.partitions("g") == {}
        harness.world.append_error = ErrorCode.NONE
        epoch = (await harness.beat("ada", epoch)).member_epoch
    await until(lambda: not harness.groups._initializations)
    harness.error = harness.error_afterwards = harness.world.append_error = ErrorCode.NONE
    await harness.beat("ada", epoch)
    await until(lambda: harness.groups.partitions("g"))
    assert harness.starts == dict.fromkeys(range(4), -1)


async def test_added_partitions_start_at_offset_zero() -> None:
    harness = Harness()
    await harness.beat("ada")
    harness.world.topics.put("orders", 6)
    await harness.beat("bob")
    assert harness.starts == {0: -1, 1: -1, 2: -1, 3: -1, 4: 0, 5: 0}


@pytest.mark.parametrize(("failing", "start"), [(0, -1), (3, -1), (4, 0), (5, 0)])
async def test_partition_that_fails_alone_gets_the_same_start_later(failing: int, start: int) -> None:
    harness = Harness()
    harness.failing_once = {failing}
    for partition_count in (4, 6):
        harness.world.topics.put("orders", partition_count)
        await harness.beat("ada")
        await harness.beat("bob")
    assert harness.starts[failing] == start


def initialized(harness: Harness) -> dict[str, set[int]]:
    return dict(harness.groups.partitions("g").values())


async def emptied_group_of_two_topics() -> Harness:
    harness = Harness()
    await harness.beat("ada", topics=["orders", "users"])
    await until(lambda: not harness.groups._initializations)
    await harness.beat("ada", -1)
    assert initialized(harness) == {"orders": {0, 1, 2, 3}, "users": {0, 1}}
    assert len(harness.stored) == 6
    return harness


async def test_each_partition_of_an_alteration_has_its_own_result() -> None:
    harness, topic = Harness(), AlterShareGroupOffsetsRequest.Topic
    harness.failing_once = {3}
    topics = [
        topic(topic_name=name, partitions=[topic.Partition(partition_index=p, start_offset=10 + p) for p in indexes])
        for name, indexes in {"missing": [0], "orders": [9, 3, 2, 1], "users": [0]}.items()
    ]
    response = await harness.groups.alter_offsets(AlterShareGroupOffsetsRequest(group_id="g", topics=topics))
    unknown, unavailable = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.COORDINATOR_NOT_AVAILABLE
    errors = {result.topic_name: [p.error_code for p in result.partitions] for result in response.responses}
    assert errors == {"missing": [unknown], "orders": [unknown, unavailable, 0, 0], "users": [0]}
    assert harness.stored == {("orders", 2): 12, ("orders", 1): 11, ("users", 0): 10}
    assert initialized(harness) == {"orders": {1, 2}, "users": {0}}


@pytest.mark.parametrize("write_error", [ErrorCode.NONE, ErrorCode.NOT_COORDINATOR])
async def test_each_topic_of_an_offset_deletion_has_its_own_result(write_error: ErrorCode) -> None:
    harness = await emptied_group_of_two_topics()
    harness.failing_once, harness.error_afterwards = {3}, write_error
    topics = [DeleteShareGroupOffsetsRequest.Topic(topic_name=name) for name in ("missing", "orders", "users")]
    response = await harness.groups.delete_offsets(DeleteShareGroupOffsetsRequest(group_id="g", topics=topics))
    assert {result.topic_name: result.error_code for result in response.responses} == {
        "missing": ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        "orders": ErrorCode.COORDINATOR_NOT_AVAILABLE,
        "users": write_error,
    }
    assert list(harness.stored) == [("orders", 3)]


async def test_repeated_group_deletion_removes_the_state_that_the_first_one_left() -> None:
    harness = await emptied_group_of_two_topics()
    harness.failing_once = {3}
    assert await harness.groups.delete_state("g") is ErrorCode.COORDINATOR_NOT_AVAILABLE
    assert list(harness.stored) == [("orders", 3)]
    assert await harness.groups.delete_state("g") is ErrorCode.NONE
    assert harness.stored == {}


async def test_stop_cancels_the_initializations_of_all_groups() -> None:
    harness = Harness()
    for group_id in ("g", "h"):
        member = Member(harness.world, "ada", group_id=group_id)
        member.heartbeat().ok()
        await harness.beat("ada", member.epoch, group_id=group_id)
    assert [group.group_state for group in harness.groups.describe(["g", "h"])] == ["Stable", "Stable"]
    await harness.groups.stop()
    assert harness.stored == {}
