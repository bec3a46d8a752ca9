"""The comparison of a replica's metadata log with the quorum's before a start."""

from types import SimpleNamespace

from blumfeld.cluster.raft.core.voters import VoterSet
from blumfeld.cluster.raft.history import HistoryChecker


async def test_a_log_whose_voters_are_unknown_has_not_diverged():
    checker = HistoryChecker(SimpleNamespace(voters=VoterSet(())), read_batch=None, fetch=None)
    assert await checker.check_quorum([], []) is None
