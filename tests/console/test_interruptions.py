"""A request that the console's shutdown cancels never looks complete.

The server cancels the requests that are still running. A page or a form has sent nothing by then, so a few rows stand
for all of them. A route that streams has already sent its status, so each needs a row.
"""

from __future__ import annotations

import asyncio
import inspect
from itertools import count

import pytest

from blumfeld.console.pages import pages
from blumfeld.rpc.node_client import NodeClient
from tests.console.console_client import ConsoleClient
from tests.helpers.outages import HEALTHY, outage

ROWS = {
    "/topics/notes/messages/download?format=jsonl&all=1": None,
    "/topics/notes/messages/download?format=csv&all=1": None,
    "/topics/notes/messages/0/0/value": None,
    "/topics/notes/messages": None,
    "/topics/old/messages/new": {"value": "x"},
    "/new-topic": {"name": "new-{}"},
}
"""The fields to submit to each URL, or None for a GET request. `{}` is the number of the attempt."""


@pytest.fixture(scope="module")
def cluster():
    with outage(HEALTHY) as healthy:
        yield healthy


@pytest.mark.quick_sample(one_in=6)
@pytest.mark.parametrize("url", ROWS)
def test_a_request_that_is_cancelled_at_any_step_gets_no_complete_response(cluster, url, monkeypatch):
    send, remaining, request = NodeClient.send, 0, None

    async def counting_send(client, message, **options):
        nonlocal remaining
        if client._env is cluster.env:  # not a broker's own client
            remaining -= 1
            if remaining == 0:
                request.cancel()
        return await send(client, message, **options)

    async def browse():
        nonlocal remaining, request
        async with ConsoleClient(cluster.servers, env=cluster.env) as console_client:
            page = await console_client.get(url)
            for step in count(1):
                remaining = step
                fields = {name: value.format(step) for name, value in (ROWS[url] or {}).items()}
                request = asyncio.create_task(
                    console_client.send(page, "", **fields) if fields else console_client.get(url)
                )
                await asyncio.wait([request])
                if remaining > 0:
                    break
                assert request.cancelled(), f"at request {step}"
            assert step > 1
            assert request.result().status == 200

    monkeypatch.setattr(NodeClient, "send", counting_send)
    cluster.universe.run(browse())


def test_every_route_that_streams_has_a_row():
    streaming = [
        route
        for page in pages()
        for route in page.routes
        if "StreamingResponse" in inspect.getclosurevars(route.endpoint).nonlocals["handler"].__code__.co_names
    ]
    assert streaming
    for route in streaming:
        assert any(route.path_regex.match(url.partition("?")[0]) for url in ROWS), f"add {route.path} to ROWS"
