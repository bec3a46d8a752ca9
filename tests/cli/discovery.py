"""A blocking call of the command line's registry discovery."""

from __future__ import annotations

import asyncio

from blumfeld.cli.registry.registry_discovery import find_registry
from blumfeld.client.cluster import ClusterClient
from blumfeld.env.environment import Env


def discover(servers: str):
    async def find():
        cluster = ClusterClient(Env.real(), servers)
        try:
            return await find_registry(cluster)
        finally:
            await cluster.close()

    return asyncio.run(find())
