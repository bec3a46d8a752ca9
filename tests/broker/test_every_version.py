"""Tests that every advertised API version returns a response that can be encoded in that version.

A handler that sets a field missing from the request's version would close the connection. The broker has a topic,
records, a group and a committed offset, so that the responses are not empty.
"""

from __future__ import annotations

from collections.abc import Awaitable, Iterator
from typing import Any

import pytest

from blumfeld.broker.api_table import SERVED
from blumfeld.protocol.keys import ApiKey, request_class
from blumfeld.testing import Cluster
from tests.broker.sample_requests import CASES, REQUESTS, BrokerHarness


@pytest.fixture(scope="module")
def scene() -> Iterator[BrokerHarness]:
    with Cluster() as cluster:
        yield BrokerHarness(cluster)


def test_every_supported_api_has_a_sample_request() -> None:
    assert {ApiKey(key) for key in SERVED} == set(REQUESTS)


@pytest.mark.slow
@pytest.mark.parametrize(("key", "version"), CASES, ids=[f"{key.name}-{version}" for key, version in CASES])
async def test_every_api_version_returns_a_response(scene: BrokerHarness, key: ApiKey, version: int) -> None:
    request = REQUESTS[key](scene, request_class(key), version)
    asking: Awaitable[Any] = scene.update(request, version)
    response = await asking
    assert type(response) is type(request).RESPONSE
