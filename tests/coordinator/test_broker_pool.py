"""Connections from a coordinator to other brokers."""

import pytest

from blumfeld.coordinator.broker_pool import BrokerPool
from blumfeld.protocol.messages.api_versions import ApiVersionsRequest
from blumfeld.rpc.errors import NodeConnectionError
from tests.cluster.fake_cluster import FakeCluster


async def test_request_to_an_unregistered_broker_fails_like_a_lost_connection() -> None:
    member = FakeCluster(1)[1]
    pool = BrokerPool(member.broker.env, member.replicas.membership, "PLAINTEXT", "test")
    with pytest.raises(NodeConnectionError, match="broker 9 is unregistered"):
        await pool.send(9, ApiVersionsRequest(), 1_000)
