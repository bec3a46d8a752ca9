"""Send requests that the client libraries cannot send."""

from __future__ import annotations

import asyncio
from typing import Any

from blumfeld.client.cluster import ClusterClient
from blumfeld.env.environment import Env
from blumfeld.protocol.schema import Request
from blumfeld.security.client_security import client_security_from_properties
from blumfeld.testing import Cluster


def send(cluster: Cluster, node_id: int, request: Request) -> Any:
    """Send one request to a broker as the cluster's first user, and return the response."""

    async def exchange() -> Any:
        env = Env.real()
        access = client_security_from_properties(cluster.clients.java, "test", env)
        client = ClusterClient(env, cluster.bootstrap_servers, access=access, timeout_s=60)
        try:
            await client.metadata()
            return await client.broker(node_id, request)
        finally:
            await client.close()

    return asyncio.run(exchange())
