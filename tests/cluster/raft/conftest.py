"""The fixtures of the Raft tests."""

from __future__ import annotations

import pytest

from tests.cluster.raft.quorum import Quorum


@pytest.fixture
def quorum() -> Quorum:
    return Quorum()


@pytest.fixture(params=[3, 5])
def size(request: pytest.FixtureRequest) -> int:
    """The number of voters. Three are not enough, because the leader and any one follower are already a majority."""
    return request.param
