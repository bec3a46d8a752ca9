"""When a starting node concludes that no leader can be elected until other controllers start."""

from __future__ import annotations

from itertools import product
from types import SimpleNamespace

import pytest

from blumfeld.cluster.raft.core.voters import Endpoint, ReplicaKey, Voter, VoterSet
from blumfeld.cluster.raft.driver import RaftDriver

OWN_ID = 0
RESPONDS, FAILS, UNTRIED = "responds", "fails", "untried"


def lacks_quorum(states, voter_ids, *, has_leader_contact=False, restriction=None):
    """Ask a driver whose last requests to the controllers 1, 2, … had the outcomes in `states`."""
    ends = [Endpoint("CONTROLLER", "host", node_id) for node_id in range(len(states) + 1)]
    tried = ((node_id, state) for node_id, state in enumerate(states, 1) if state != UNTRIED)
    driver = SimpleNamespace(
        voters=VoterSet(Voter(ReplicaKey(node_id), (ends[node_id],)) for node_id in voter_ids),
        has_leader_contact=has_leader_contact,
        vote_restriction=lambda: restriction,
        _key=ReplicaKey(OWN_ID),
        _listener="CONTROLLER",
        _bootstrap=ends[1:],
        _channel=SimpleNamespace(
            last_errors={("host", n): "refused" if state == FAILS else None for n, state in tried}
        ),
    )
    return RaftDriver.lacks_quorum.fget(driver)


@pytest.mark.parametrize("others", range(5))
def test_the_quorum_is_missing_only_if_the_failed_controllers_are_needed(others):
    for states in product((RESPONDS, FAILS, UNTRIED), repeat=others):
        failed, with_own, without_own = states.count(FAILS), range(others + 1), range(1, others + 1)
        for voter_ids in with_own, without_own:
            assert lacks_quorum(states, voter_ids) == (0 < len(voter_ids) <= 2 * failed), (states, voter_ids)
            assert not lacks_quorum(states, voter_ids, has_leader_contact=True)
        assert lacks_quorum(states, with_own, restriction="its log is empty") == (failed > 0), states
        assert lacks_quorum(states, ()) == (0 < failed == others), states  # one bootstrap server is enough
