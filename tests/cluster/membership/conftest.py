"""The broker lifecycle fixture."""

from __future__ import annotations

from collections.abc import AsyncIterator

import pytest

from tests.cluster.membership.lifecycle_harness import Harness


@pytest.fixture
async def harness() -> AsyncIterator[Harness]:
    harness = Harness()
    yield harness
    await harness.lifecycle.stop()
