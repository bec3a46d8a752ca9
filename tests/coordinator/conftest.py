"""Brokers for tests that need the whole coordinator."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from typing import Any

import pytest

from tests.coordinator.brokers import Brokers


@pytest.fixture
async def make_brokers() -> AsyncIterator[Callable[..., Brokers]]:
    """A factory such as `make_brokers(2, replicas=(1, 2))` whose brokers are stopped after the test."""
    created: list[Brokers] = []

    def make(*args: Any, **kwargs: Any) -> Brokers:
        created.append(Brokers(*args, **kwargs))
        return created[-1]

    yield make
    for brokers in created:
        await brokers.stop()
