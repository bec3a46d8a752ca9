"""The advice that a reassignment prints while it waits for brokers that are down."""

import re
from unittest.mock import AsyncMock, Mock

import pytest

from blumfeld.cli.admin import reassignment_plan
from blumfeld.client.admin.reassignments import Move
from blumfeld.client.admin.topology import TopicPartition

FIRST, MOVING, STAYING = (TopicPartition("orders", index) for index in range(3))


@pytest.mark.parametrize(
    ("target", "staying", "down", "leaving", "advised"),
    [
        ((1, 2, 3), (1,), [2], None, ["2"]),
        ((1, 2, 3), (1,), [2], 4, ["2 --replication-factor 2"]),
        ((1, 2, 3, 4), (1,), [2], None, ["2 --replication-factor 3"]),
        ((1, 2), (1, 2, 3, 4), [2], None, ["2 --replication-factor 3"]),
        ((2, 3), (1, 3, 4), [3, 2], None, ["2", "3 --replication-factor 2"]),
        ((1, 2, 3), (1,), [1, 2, 3], 4, ["1", "2", "3"]),
    ],
)
async def test_a_lower_factor_is_advised_only_if_too_few_brokers_remain(
    monkeypatch, capsys, target, staying, down, leaving, advised
):
    async def poll_twice(*_, on_brokers_down, **__):
        on_brokers_down(down)
        on_brokers_down(down)

    monkeypatch.setattr(reassignment_plan, "wait_for_reassignments", poll_twice)
    monkeypatch.setattr(reassignment_plan, "elect_leaders", AsyncMock())
    moves = {FIRST: Move((4,), (1,)), MOVING: Move((4,), target)}
    partitions = dict.fromkeys(moves, Mock(replicas=(4,))) | {STAYING: Mock(replicas=staying)}
    layout = Mock(destinations=[1, 2, 3, 4], partitions=partitions)
    await reassignment_plan.ReassignmentPlan(None, layout, moves, sizes={}).wait(None, leaving)
    errors = capsys.readouterr().err
    assert re.findall("decommission (.+) --execute", errors) == advised
    assert ("Then repeat this command" in errors) == (leaving is not None)
