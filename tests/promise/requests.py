"""Send requests that the client libraries cannot send."""

from __future__ import annotations

import asyncio
import json
from contextlib import closing
from http.client import HTTPConnection
from typing import Any
from urllib.parse import urlsplit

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


def call_registry(url: str, request: str, body: object = None) -> tuple[int, Any]:
    """Send a request such as `GET /subjects` to a schema registry, and return the status and the JSON response."""
    method, path = request.split()
    with closing(HTTPConnection(urlsplit(url).netloc, timeout=60)) as connection:
        content = None if body is None else json.dumps(body).encode()
        connection.request(method, path, content, {"Content-Type": "application/json"})
        response = connection.getresponse()
        return response.status, json.load(response)
