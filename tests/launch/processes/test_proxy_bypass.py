"""Tests for the variables that keep token requests away from a proxy."""

from __future__ import annotations

import pytest

from blumfeld.launch.processes.proxy_bypass import loopback_bypass


@pytest.mark.parametrize(
    ("environment", "no_proxy"),
    [
        ({}, None),
        ({"http_proxy": ""}, None),
        ({"http_proxy": "p"}, "127.0.0.1"),
        ({"ALL_PROXY": "p", "NO_PROXY": ".test"}, ".test,127.0.0.1"),
        ({"http_proxy": "p", "no_proxy": "*"}, None),
        ({"http_proxy": "p", "no_proxy": "a, 127.0.0.1"}, None),
    ],
)
def test_loopback_is_added_to_the_existing_exceptions(environment: dict[str, str], no_proxy: str | None) -> None:
    assert loopback_bypass(environment).get("no_proxy") == no_proxy
