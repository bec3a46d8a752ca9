"""The client's view of a cluster whose brokers change."""

from __future__ import annotations

import pytest

from blumfeld.client.cluster import ClusterClient
from blumfeld.client.groups import Groups
from blumfeld.env.environment import Env
from blumfeld.testing import Cluster


@pytest.mark.slow
async def test_coordinator_is_reached_at_its_new_address() -> None:
    with Cluster() as before, Cluster() as after:  # both have a broker 1
        servers = f"{before.bootstrap_servers},{after.bootstrap_servers}"
        cluster = ClusterClient(Env.real(), servers, timeout_s=60)
        assert await Groups(cluster).committed("kitchen") == {}
        before.broker.kill()
        assert await Groups(cluster).committed("kitchen") == {}
        await cluster.close()
