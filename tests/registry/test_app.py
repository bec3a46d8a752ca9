"""The HTTP layer: media types, limits, authentication and requests from other sites."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncIterator
from typing import Any

import pytest

from blumfeld.registry import analysis
from blumfeld.registry.access import Access
from blumfeld.registry.app import MAX_BODY_BYTES
from blumfeld.registry.service import LARGE_JOB_CHARS
from blumfeld.schemas.limits import MAX_SCHEMA_CHARS
from blumfeld.testing import Cluster
from tests.registry.api import Api, avro

pytestmark = pytest.mark.slow

BODY = b'{"schema": "\\"int\\""}'


async def test_media_types(api: Api) -> None:
    for name in ("application/vnd.schemaregistry.v1+json", "application/vnd.schemaregistry+json", "application/json"):
        headers = {"content-type": f"{name}; charset=utf-8", "accept": f"text/html, {name};q=0.9"}
        response = await api.http.post("/subjects/a/versions", content=BODY, headers=headers)
        assert (response.status_code, response.headers["content-type"]) == (200, name)
    for name, status in (("application/octet-stream", 200), ("text/plain", 415), ("multipart/form-data", 415)):
        assert (await api.http.post("/subjects/a", content=BODY, headers={"content-type": name})).status_code == status


async def test_malformed_and_oversized_bodies_are_rejected(api: Api) -> None:
    async def endless() -> AsyncIterator[bytes]:
        while True:
            yield b" " * 65536

    cases: list[tuple[Any, int]] = [
        *((body, 400) for body in (b"", b"[]", b"\xff", b"[" * 100_000, b'{"metadata": {"a": NaN}}')),
        (b'{"metadata":' + b'{"a":' * 50 + b"1" + b"}" * 51, 400),
        (b'{"references": [' + b"1," * 30_000 + b"1]}", 400),
        (b" " * (MAX_BODY_BYTES + 1), 413),
        (endless(), 413),
        (b'{"schema": "' + b" " * MAX_SCHEMA_CHARS + b'\\"int\\""}', 422),
    ]
    statuses = [(await api.http.post("/subjects/a/versions", content=body)).status_code for body, _ in cases]
    assert statuses == [status for _, status in cases]


async def test_slow_parsing_delays_no_other_subject(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    started, release, parse = threading.Event(), threading.Event(), analysis.parse

    def slow_parse(schema_type: str, text: str, *arguments: Any, **options: Any) -> Any:
        if len(text) > LARGE_JOB_CHARS:
            started.set()
            release.wait()
        return parse(schema_type, text, *arguments, **options)

    monkeypatch.setattr(analysis, "parse", slow_parse)
    large = asyncio.gather(*(api.register(f"large{n}", avro() + " " * LARGE_JOB_CHARS) for n in range(4)))
    try:
        assert await asyncio.to_thread(started.wait, 60)
        assert await api.register("small", avro("x")) == (1, 1)
    finally:
        release.set()
    assert await large == [(2, 1)] * 4


@pytest.mark.parametrize(
    ("access", "headers", "status"),
    [
        (Access(), {"origin": "https://other.example"}, 403),
        (Access(), {"origin": "http://localhost:3000"}, 403),
        (Access(), {"origin": "null"}, 403),
        (Access(), {"sec-fetch-site": "cross-site"}, 403),
        (Access(), {"host": "rebound.example"}, 403),
        (Access(), {"sec-fetch-mode": "cors"}, 200),
        (Access(host_names=frozenset({"registry"})), {"host": "Registry:8081"}, 200),
        (Access(is_loopback=False), {"host": "registry:8081"}, 200),
        (Access(is_loopback=False), {"host": "rebound.example", "origin": "http://rebound.example"}, 403),
        (Access("a:b"), {}, 401),
        (Access("a:b"), {"authorization": "Basic YTpj"}, 401),
        (Access("a:b"), {"authorization": "Basic ?"}, 401),
        (Access("a:b"), {"authorization": "Basic YTpi", "host": "registry"}, 200),
        (Access("a:b"), {"authorization": "Basic YTpi", "origin": "https://other.example"}, 403),
    ],
)
async def test_access(broker: Cluster, topic: str, access: Access, headers: dict[str, str], status: int) -> None:
    async with Api(broker, topic, access) as api:
        response = await api.http.post("/subjects/a/versions", content=BODY, headers=headers)
        assert response.status_code == status
        assert ("www-authenticate" in response.headers) == (status == 401)
        assert bool(api.store.state.subjects) == (status == 200)


async def test_a_refused_host_name_gets_advice_that_also_works_for_up(broker: Cluster, topic: str) -> None:
    async with Api(broker, topic, Access()) as api:
        response = await api.http.get("/subjects", headers={"host": "registry"})
    assert "BLUMFELD_REGISTRY_PASSWORD" in response.text
