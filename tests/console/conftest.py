"""Fixtures that serve a console for the session's broker to an HTTP client and to a browser."""

from __future__ import annotations

import inspect
import socket
import sys
from collections.abc import AsyncIterator, Iterator
from typing import TYPE_CHECKING

import pytest
import pytest_asyncio

from blumfeld.console import active_faults, control, overview, schemas, search, visit
from blumfeld.testing import Cluster, Kafka
from tests.console.console_client import ConsoleClient, site_of

if TYPE_CHECKING:
    from playwright.async_api import Browser as Chromium

    from tests.console.browser import Browser

WAIT_S = 15
"""Longer than a stall of a busy machine, and shorter than the browser's timeout."""


@pytest.fixture(autouse=True)
def _long_waits(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Make pages wait for slow brokers and control ports instead of rendering stale, partial or missing data.

    Tests in simulated time keep the default limits. `test_limits.py` tests each of them.
    """
    if "world" in inspect.signature(inspect.unwrap(request.function)).parameters:
        return
    if {"browser", "default_page_wait"}.isdisjoint(request.fixturenames):  # pages in a browser refresh themselves
        monkeypatch.setattr(overview, "PAGE_WAIT_S", WAIT_S)
    monkeypatch.setattr(search, "SCAN_TIME_S", 60)
    monkeypatch.setattr(overview, "BATCH_TIMEOUT_MS", WAIT_S * 1000)
    monkeypatch.setattr(visit, "READ_TIMEOUT_MS", WAIT_S * 1000)
    monkeypatch.setattr(active_faults, "REFRESH_WAIT_S", WAIT_S)
    monkeypatch.setattr(schemas, "SUBJECT_TIMEOUT_S", WAIT_S)
    monkeypatch.setattr(control, "SHORT_TIMEOUT_S", WAIT_S)


@pytest.fixture
def default_page_wait() -> None:
    """Keep the default wait for the overview, in a test whose refreshes retry requests to a killed broker."""


@pytest.fixture
async def console_client(kafka_broker: Cluster) -> AsyncIterator[ConsoleClient]:
    async with ConsoleClient(kafka_broker.bootstrap_servers) as console_client:
        yield console_client


@pytest_asyncio.fixture(scope="session", loop_scope="session")
async def site(kafka_broker: Cluster) -> AsyncIterator[str]:
    """Serve a console for the session's broker and yield its URL."""
    async with site_of(kafka_broker.bootstrap_servers) as url:
        yield url


@pytest_asyncio.fixture(scope="session", loop_scope="session")
async def chromium() -> AsyncIterator[Chromium]:
    """One browser for the session (for each worker under xdist)."""
    from playwright.async_api import async_playwright

    from tests.console.browser import PROGRAM, QUIETLY, program

    path = program()
    if path is None:
        pytest.skip(f"no browser: install Debian's chromium, or name one by {PROGRAM}")
    async with async_playwright() as playwright:
        browser = await playwright.chromium.launch(executable_path=path, args=[*QUIETLY, "--disable-gpu"])
        yield browser
        await browser.close()


@pytest_asyncio.fixture(loop_scope="session")
async def browser(
    chromium: Chromium, site: str, kafka: Kafka, request: pytest.FixtureRequest
) -> AsyncIterator[Browser]:
    """Yield a browser and fail the test on page errors. Pages close before `kafka` deletes its topics."""
    from tests.console.browser import Browser

    found = Browser(chromium, site, request.node.originalname)
    yield found
    await found.close()
    assert found.complaints == []


@pytest.fixture
def refusing_address() -> Iterator[str]:
    """A loopback address that refuses connections, because its socket is bound but does not listen."""
    if sys.platform != "linux":
        pytest.skip("macOS drops connections to a port that is bound but does not listen")
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{reserved.getsockname()[1]}"
