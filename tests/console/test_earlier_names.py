"""A page that was written with the earlier method names of `Visit` still works."""

from __future__ import annotations

from typing import Any

from starlette.requests import Request

from blumfeld.client.cluster import ClusterClient
from blumfeld.console.auth import Authenticator
from blumfeld.console.console import Console
from blumfeld.console.visit import Visit
from blumfeld.env.environment import Env


async def test_shared_and_go_accept_their_original_keywords(kafka_bootstrap_servers: str) -> None:
    env = Env.real()
    console = Console(lambda: ClusterClient(env, kafka_bootstrap_servers), Authenticator(env, "", 8080))
    scope: dict[str, Any] = {"type": "http", "method": "GET", "headers": []}
    visit = Visit(console, Request(scope))

    async def load() -> object:
        return object()

    try:
        assert await visit.shared(question="key", ask=load) is await visit.cached("key", load)
        response = visit.go("/topics", said="Done")
        assert response.headers["location"] == "/topics"
        assert "Done" in response.headers["set-cookie"]
    finally:
        await console.close()
