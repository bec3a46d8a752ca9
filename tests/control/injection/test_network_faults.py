"""Tests how long a link delay holds a new connection."""

import asyncio
from contextlib import closing
from types import SimpleNamespace
from unittest.mock import MagicMock

import pytest

from blumfeld.control.injection.network_faults import LinkFault, NetworkFaults
from blumfeld.env.watched_network import WatchedNetwork
from blumfeld.testing.simulation import Universe


@pytest.mark.parametrize(("removed_after_s", "expected_s"), [(10, 10), (100, 60)])
def test_a_new_connection_waits_until_the_delay_has_passed_or_is_removed(removed_after_s, expected_s):
    node, universe = MagicMock(), Universe(0)
    node.member.env = SimpleNamespace(network=MagicMock(WatchedNetwork, opened=[]), clock=universe.clock)

    async def connect():
        loop, faults = asyncio.get_running_loop(), NetworkFaults(node)
        start_s = loop.time()
        loop.call_later(removed_after_s, faults.add(LinkFault(None, delay_s=60)))
        await faults.wait_until_reachable("kafka-2", 9092)
        return loop.time() - start_s

    with closing(universe):
        assert round(universe.run(connect())) == expected_s
