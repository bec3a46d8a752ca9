"""A registry in the test's process, with shortcuts for its REST API."""

from __future__ import annotations

import json
from typing import Any, Self

import httpx

from blumfeld.client.cluster import ClusterClient
from blumfeld.client.consumer.consumer import LATEST, Consumed, Consumer
from blumfeld.env.environment import Env
from blumfeld.protocol.messages.describe_producers import DescribeProducersRequest
from blumfeld.registry.access import Access
from blumfeld.registry.app import App
from blumfeld.registry.service import Registry
from blumfeld.registry.store import Store
from blumfeld.testing import Cluster
from blumfeld.testing.simulation import World


def avro(*fields: str, name: str = "Order", **defaults: int) -> str:
    """Return an Avro record with int fields, in a spelling that is not canonical."""
    listed = [{"name": field, "type": "int"} for field in fields]
    listed += [{"name": field, "type": "int", "default": value} for field, value in defaults.items()]
    return json.dumps({"name": name, "type": "record", "fields": listed})


class Api:
    """One registry instance."""

    def __init__(
        self, cluster: Cluster | World, topic: str = "_schemas", access: Access | None = None, env: Env | None = None
    ) -> None:
        self.client = ClusterClient(env or Env.real(), cluster.bootstrap_servers, client_id=topic)
        self.store = Store(self.client, topic)
        self.registry = Registry(self.client.env, self.store)
        transport = httpx.ASGITransport(App(self.registry, access or Access()))
        self.http = httpx.AsyncClient(transport=transport, base_url="http://localhost")

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.http.aclose()
        await self.registry.close()

    async def ok(self, request: str, **body: Any) -> Any:
        """Send a request such as `GET /subjects`, and return the JSON of its successful response."""
        response = await self.http.request(*request.split(" ", 1), json=body or None)
        assert response.status_code == 200, response.text
        return response.json()

    async def error(self, request: str, **body: Any) -> int:
        """Send a request that must fail, and return its error code."""
        response = await self.http.request(*request.split(" ", 1), json=body or None)
        error = response.json()
        assert response.status_code != 200, error
        assert error.keys() == {"error_code", "message"}
        assert str(error["error_code"])[:3] == str(response.status_code)
        return int(error["error_code"])

    async def register(self, subject: str, schema: str, **body: Any) -> tuple[int, int]:
        """Register a schema and return its ID and version."""
        entry = await self.ok(f"POST /subjects/{subject}/versions", schema=schema, **body)
        return entry["id"], entry["version"]

    async def purge(self, subject: str) -> None:
        """Delete a subject permanently."""
        await self.ok(f"DELETE /subjects/{subject}")
        await self.ok(f"DELETE /subjects/{subject}?permanent=true")

    async def records(self) -> list[Consumed]:
        """Return all records of the topic, including any that a transaction aborted."""
        consumer, topic = Consumer(self.client), self.store.topic
        ends = await consumer.offsets(topic, [0], LATEST)
        return [record async for record in consumer.records(topic, {0: 0}, stop_at=ends)]

    async def producer_count(self) -> int:
        """Return the number of producer IDs that the topic's leader has not expired."""
        leader = (await self.client.topic(self.store.topic)).partitions[0].leader_id
        topic = DescribeProducersRequest.Topic(name=self.store.topic, partition_indexes=[0])
        response = await self.client.broker(leader, DescribeProducersRequest(topics=[topic]))
        return len(response.topics[0].partitions[0].active_producers)


EAGER_COMPACTION = {"segment.ms": "1", "min.cleanable.dirty.ratio": "0", "delete.retention.ms": "0"}
