"""One broker for all registry tests. Each test gets a topic of its own, and registries that run in its process."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from uuid import uuid4

import pytest

from blumfeld.testing import Cluster
from tests.registry.api import Api


@pytest.fixture(scope="package")
def broker() -> Iterator[Cluster]:
    with Cluster(config={"log.cleaner.backoff.ms": 20}) as cluster:
        yield cluster


@pytest.fixture
def topic() -> str:
    return f"schemas-{uuid4().hex}"


@pytest.fixture
async def api(broker: Cluster, topic: str) -> AsyncIterator[Api]:
    async with Api(broker, topic) as registry:
        yield registry
