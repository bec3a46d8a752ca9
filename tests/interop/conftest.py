"""Fixtures for the third-party clients and a shared broker process with a data directory."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from blumfeld.testing import Cluster
from tests.interop.clients.all import CLIENTS
from tests.interop.clients.interface import TIMEOUT_S, Client

REBALANCE_DELAY_CONFIG = {"group.initial.rebalance.delay.ms": "500"}
"""A sole kafka-python member that joins before it has topic metadata assigns nothing and never retries. On a busy
machine, fetching the metadata can take longer than the profile's 150 ms delay.
"""


@pytest.fixture(scope="session")
def durable_broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """A broker process that stores its data on disk."""
    with Cluster(
        data=tmp_path_factory.mktemp("durable"), timeout_s=TIMEOUT_S, config=REBALANCE_DELAY_CONFIG
    ) as cluster:
        yield cluster


@pytest.fixture(params=CLIENTS, ids=lambda kind: kind.name)
def client(request: pytest.FixtureRequest, durable_broker: Cluster) -> Client:
    """A third-party client connected to the broker process."""
    kind: type[Client] = request.param
    return kind(durable_broker.bootstrap_servers)
