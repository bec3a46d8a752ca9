"""Tests for FindCoordinator and the on-demand creation of the coordinator topics."""

from __future__ import annotations

import pytest

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.internal_topics import TRANSACTIONS_TOPIC
from blumfeld.protocol.messages.find_coordinator import FindCoordinatorRequest
from blumfeld.protocol.partitioning import partition_for
from tests.coordinator.brokers import Brokers


@pytest.mark.parametrize("version", range(4))
async def test_single_key_returns_its_coordinator(version: int) -> None:
    async with Brokers(2, replicas=(2,)) as brokers:
        response = await brokers.call(1, FindCoordinatorRequest(key="g"), version)
        assert (response.error_code, response.node_id) == (ErrorCode.NONE, 2)
        assert (response.host, response.port) == ("host2", 9002)
        if version >= 1:
            assert response.error_message == "NONE"


@pytest.mark.parametrize("version", range(4, 7))
async def test_batched_keys_return_their_coordinators(version: int) -> None:
    async with Brokers() as brokers:
        response = await brokers.call(1, FindCoordinatorRequest(coordinator_keys=["a", "b"]), version)
        assert [(c.key, c.node_id, c.error_code) for c in response.coordinators] == [("a", 1, 0), ("b", 1, 0)]


async def test_all_brokers_return_the_same_coordinator() -> None:
    async with Brokers(3, replicas=(2, 3)) as brokers:
        request = FindCoordinatorRequest(coordinator_keys=["a", "b", "c"])
        answers = [await brokers.call(node_id, request, 6) for node_id in (1, 2, 3)]
        named = [[(c.key, c.node_id, c.error_code) for c in response.coordinators] for response in answers]
        assert named[0] == named[1] == named[2]


async def test_coordinator_returns_the_address_that_the_client_connected_to() -> None:
    async with Brokers(2, replicas=(2,)) as brokers:
        response = await brokers.call(2, FindCoordinatorRequest(key="g"), 3)
        assert (response.node_id, response.host, response.port) == (2, "127.0.0.1", 9092)


async def test_offsets_topic_is_created_on_demand() -> None:
    async with Brokers(with_topic=False) as brokers:
        response = await brokers.call(1, FindCoordinatorRequest(key="g"), 3)
        assert (response.error_code, response.node_id) == (ErrorCode.NONE, 1)
        assert len(brokers.controller.requests) == 1


@pytest.mark.parametrize("version", [3, 6])
async def test_coordinator_is_unavailable_if_topic_creation_fails(version: int) -> None:
    async with Brokers(with_topic=False) as brokers:
        brokers.controller.error = ErrorCode.INVALID_REPLICATION_FACTOR
        request = FindCoordinatorRequest(key="g") if version < 4 else FindCoordinatorRequest(coordinator_keys=["g"])
        response = await brokers.call(1, request, version)
        found = response if version < 4 else response.coordinators[0]
        assert found.error_code == ErrorCode.COORDINATOR_NOT_AVAILABLE
        assert (found.node_id, found.host, found.port) == (-1, "", -1)


async def test_coordinator_is_unavailable_if_its_partition_has_no_leader() -> None:
    async with Brokers(2, replicas=(2,)) as brokers:
        brokers.world.fence(2)
        response = await brokers.call(1, FindCoordinatorRequest(key="g"), 3)
        assert response.error_code == ErrorCode.COORDINATOR_NOT_AVAILABLE


@pytest.mark.parametrize(
    ("key_type", "error"),
    [
        (2, ErrorCode.INVALID_REQUEST),
        (9, ErrorCode.INVALID_REQUEST),
        (-1, ErrorCode.INVALID_REQUEST),
    ],
)
async def test_unsupported_key_type_is_rejected(key_type: int, error: ErrorCode) -> None:
    async with Brokers(with_topic=False) as brokers:
        one = await brokers.call(1, FindCoordinatorRequest(key="x", key_type=key_type), 3)
        several = await brokers.call(1, FindCoordinatorRequest(coordinator_keys=["x"], key_type=key_type), 6)
        assert one.error_code == several.coordinators[0].error_code == error
        assert brokers.controller.requests == []


@pytest.mark.parametrize("version", [1, 3, 4, 6])
async def test_transaction_state_topic_is_created_on_demand(version: int) -> None:
    async with Brokers(2, replicas=(2,)) as brokers:
        request = (
            FindCoordinatorRequest(key="x", key_type=1)
            if version < 4
            else FindCoordinatorRequest(coordinator_keys=["x"], key_type=1)
        )
        response = await brokers.call(1, request, version)
        found = response if version < 4 else response.coordinators[0]
        assert (found.error_code, found.node_id, found.host, found.port) == (ErrorCode.NONE, 2, "host2", 9002)
        (asked,) = brokers.controller.requests
        assert asked.topics[0].name == TRANSACTIONS_TOPIC


async def test_existing_transaction_state_topic_determines_the_coordinators() -> None:
    async with Brokers(3) as brokers:
        brokers.world.create_topic((2,), partitions=4, name=TRANSACTIONS_TOPIC)
        brokers.world.change(partition_for("x", 4), TRANSACTIONS_TOPIC, replicas=[3], leader=3, isr=[3])
        request = FindCoordinatorRequest(coordinator_keys=["x", "y"], key_type=1)
        found = (await brokers.call(1, request, 6)).coordinators
        assert [(c.key, c.error_code, c.node_id) for c in found] == [("x", 0, 3), ("y", 0, 2)]
        brokers.world.fence(3)
        found = (await brokers.call(1, request, 6)).coordinators
        assert [(c.key, c.error_code) for c in found] == [("x", ErrorCode.COORDINATOR_NOT_AVAILABLE), ("y", 0)]
