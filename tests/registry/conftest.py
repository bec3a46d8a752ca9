"""One broker for all registry tests. Each test gets a topic of its own, and registries that run in its process."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from uuid import uuid4

import pytest

from blumfeld.registry import service
from blumfeld.testing import Cluster
from tests.registry.api import Api


@pytest.fixture(scope="package")
def broker() -> Iterator[Cluster]:
    with Cluster(config={"log.cleaner.backoff.ms": 20}) as cluster:
        yield cluster


@pytest.fixture(autouse=True)
def _current_reads(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make reads wait for a stalled broker instead of returning the outdated state in memory.

    `test_limits.py` tests the default wait in simulated time.
    """
    monkeypatch.setattr(service, "CATCH_UP_WAIT_S", 15)


@pytest.fixture
def topic() -> str:
    return f"schemas-{uuid4().hex}"


@pytest.fixture
async def api(broker: Cluster, topic: str) -> AsyncIterator[Api]:
    async with Api(broker, topic) as registry:
        yield registry
