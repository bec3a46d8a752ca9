"""Tests that a node without a quorum advises a repair only after a long wait, and never while it stops."""

import asyncio
from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from blumfeld.node import startup_progress
from blumfeld.testing.simulation import SimulatedCluster, Universe

pytestmark = pytest.mark.slow

REPAIR = "blumfeld recover quorum"


def waits_of_a_survivor(caplog, scenario):
    """Kill two of three nodes, run `scenario` on the third, and return its messages about the wait."""
    universe = Universe(0)
    universe.library = SimpleNamespace(applied=nullcontext, patch_aiokafka=lambda: None)
    cluster = SimulatedCluster(universe, brokers=3)

    async def main():
        await cluster.start()
        cluster.nodes[2].kill()
        cluster.nodes[3].kill()
        await scenario(cluster.nodes[1])

    try:
        universe.run(main(), limit_s=200)
    finally:
        universe.close()
    return [message for message in caplog.messages if message.startswith("Waiting for a leader")]


@pytest.mark.parametrize(
    ("wait_s", "expected"), [(4, [False]), pytest.param(95, [False, False, False, True], marks=pytest.mark.slow)]
)
def test_a_repair_is_advised_only_after_a_long_wait(caplog, wait_s, expected):
    waits = waits_of_a_survivor(caplog, lambda _: asyncio.sleep(wait_s))
    assert [REPAIR in message for message in waits] == expected


@pytest.mark.parametrize("is_stopping", [False, True])
def test_a_stopping_node_advises_no_repair(caplog, monkeypatch, is_stopping):
    async def scenario(survivor):
        survivor.node._shutdown_actions.append(lambda: asyncio.sleep(4))  # as on a busy machine
        await (survivor.stop() if is_stopping else asyncio.sleep(4))

    monkeypatch.setattr(startup_progress, "LONG_WAIT_S", 0)
    assert {REPAIR in message for message in waits_of_a_survivor(caplog, scenario)} == {not is_stopping}
