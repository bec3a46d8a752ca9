"""Which brokers a wait for reassignments reports as down, and when it calls the reassignments blocked."""

from itertools import count
from unittest.mock import AsyncMock, Mock

import pytest

from blumfeld.client.admin import rebalancing
from blumfeld.client.admin.reassignments import Move
from blumfeld.client.admin.topology import TopicPartition

FENCED, UNREGISTERED = 4, 5
BROKERS = {broker: Mock(id=broker, is_fenced=broker == FENCED) for broker in (1, 2, 3, FENCED)}


@pytest.mark.parametrize(
    ("moves", "down", "is_blocked"),
    [
        pytest.param([Move((1,), (1, 2))], [], False, id="all are running"),
        pytest.param([Move((1,), (1, 2, FENCED))], [FENCED], True, id="a new replica is fenced"),
        pytest.param([Move((1,), (UNREGISTERED,))], [UNREGISTERED], True, id="a new replica is unregistered"),
        pytest.param([Move((1, FENCED), (1, 2))], [], False, id="a leaving replica is down"),
        pytest.param([Move((1, FENCED), (2, FENCED))], [], False, id="a staying replica is down"),
        pytest.param([Move((1, 2, FENCED), (1, FENCED))], [FENCED], True, id="a lower factor needs all that stay"),
        pytest.param([Move((1,), (2,)), Move((1,), (FENCED,))], [FENCED], False, id="another move can proceed"),
    ],
)
async def test_a_move_waits_only_for_the_brokers_that_it_needs(monkeypatch, moves, down, is_blocked):
    pending, reports = {TopicPartition("orders", index): move for index, move in enumerate(moves)}, []
    monkeypatch.setattr(rebalancing, "list_reassignments", AsyncMock(return_value=pending))
    monkeypatch.setattr(rebalancing, "describe_brokers", AsyncMock(return_value=BROKERS))
    cluster = Mock(retry=AsyncMock(return_value=Mock(topics=[], brokers=[])))
    cluster.env.clock.monotonic.side_effect = count()
    with pytest.raises(rebalancing.ReassignmentIncomplete) as timeout:
        await rebalancing.wait_for_reassignments(cluster, pending, timeout_s=0, on_brokers_down=reports.append)
    assert reports == ([set(down)] if down else [])
    assert ("which is down" in str(timeout.value)) == is_blocked
