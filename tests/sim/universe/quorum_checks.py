"""Check the safety properties of Raft on the metadata quorum.

Invariants checked
- An epoch has one leader, elected by a majority of votes, and that leader has every committed batch.
- A replica votes once per epoch, also across restarts, and only for a log at least as recent as its own.
- A replica's epoch and vote are durable before any message reveals them.
- A voter fetches from an offset only when its log is durable up to that offset.
- The leader's high watermark is durable on a majority and includes a batch of the leader's own epoch.
- Every replica agrees with the committed history below its high watermark, which never decreases.
"""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Callable
from random import Random
from typing import TYPE_CHECKING, Any

from blumfeld.cluster.raft.core.events import Reply, RequestReceived, Send
from blumfeld.cluster.raft.core.messages import FetchRequest, VoteRequest, VoteResponse
from blumfeld.cluster.raft.core.roles import Leader
from tests.sim.universe.history import Violation
from tests.sim.universe.ledger import Ledger
from tests.sim.universe.log_checks import CheckedLog
from tests.sim.universe.stored import durable_contents

if TYPE_CHECKING:
    from blumfeld.cluster.raft.core.voters import ReplicaKey
    from blumfeld.cluster.raft.driver import RaftDriver
    from blumfeld.testing.simulation import SimulatedNode
    from tests.sim.universe.stored import Batch


class _Replica:
    """The Raft replica of one process."""

    def __init__(self, node: SimulatedNode, driver: RaftDriver, random: Random) -> None:
        assert driver._core is not None
        self.driver = driver
        self.core = driver._core
        self.stored = CheckedLog.of_node(node, driver._storage.log, random, lambda: 0)
        self.state: tuple[object, ...] = ()
        self.high_watermark = 0
        self.compared = 0
        self.resigned: Leader | None = None
        """A leadership that ended since the last check. It may have committed batches in its last turn."""
        self.vote_requests: dict[Any, tuple[VoteRequest, tuple[int, int]]] = {}
        """Unanswered vote requests by token, each with the (epoch, offset) at which the log ended on arrival."""

    def durable_election(self) -> tuple[int, int]:
        """Return the epoch and the voted ID (-1 for none) that survive a power cut."""
        contents = durable_contents(self.stored.disk, f"{self.driver._storage.directory}/quorum-state")
        state = json.loads(contents) if contents else {"leaderEpoch": 0, "votedId": -1}
        return state["leaderEpoch"], state["votedId"]


class QuorumChecks:
    """Observes every Raft replica. `report` receives violations that are found inside a node's own call stack."""

    def __init__(self, random: Random, report: Callable[[Exception], None]) -> None:
        self.ledger = Ledger()
        self._random = random
        self._report = report
        self._replicas: dict[int, _Replica] = {}
        self._leaders: dict[int, int] = {}
        self._votes: dict[tuple[ReplicaKey, int], int] = {}
        self._epochs: dict[ReplicaKey, int] = {}
        self._acknowledged: defaultdict[int, dict[int, int]] = defaultdict(dict)
        """The highest fetch offset sent, by epoch and replica ID."""

    def check(self, node: SimulatedNode) -> list[Batch]:
        """Check a node after a turn of its event loop. Return the batches that it newly committed."""
        driver = getattr(node.node, "_raft", None)
        if driver is None or driver._pump is None or driver._stopped:
            return []
        replica = self._replicas.get(node.id)
        if replica is None or replica.driver is not driver:
            replica = self._replicas[node.id] = self._attach(node, driver)
        core, log = replica.core, replica.stored.log
        state = (core.role, core.high_watermark, log.log_end_offset, log.generation, log.recovery_point)
        if driver._pump._persisting or log.offline or (state == replica.state and core.role is replica.state[0]):
            return []  # While the election state is written, the effects behind it have not reached the log.
        replica.state = state
        if replica.stored.check():
            replica.compared = 0
        self._check_outline(replica)
        roles, replica.resigned = (replica.resigned, core.role), None
        added = [batch for role in roles if isinstance(role, Leader) for batch in self._check_leader(replica, role)]
        if core.high_watermark < replica.high_watermark:
            replica.stored.fail(f"the high watermark fell from {replica.high_watermark} to {core.high_watermark}")
        replica.high_watermark = core.high_watermark
        self.ledger.check_replica(
            replica.stored, replica.compared, core.high_watermark, f"its high watermark is {core.high_watermark}"
        )
        replica.compared = core.high_watermark
        return added

    def _attach(self, node: SimulatedNode, driver: RaftDriver) -> _Replica:
        """Observe the events and effects of a replica that has just started."""
        replica = _Replica(node, driver, self._random)
        core, pump = replica.core, driver._pump
        assert pump is not None
        step, carry_out = core.step, pump._execute
        if core.epoch < self._epochs.get(core.key, 0):
            replica.stored.fail(f"it restarted in epoch {core.epoch} after epoch {self._epochs[core.key]}")

        # Its first fetch may have left in the turn that started it. The log is flushed when it is opened.
        self._acknowledged[core.epoch][core.key.id] = core.log.durable_offset

        def observed_step(now: float, event: Any) -> Any:
            if type(event) is RequestReceived and type(event.request) is VoteRequest:
                replica.vote_requests[event.token] = event.request, (core.log.last_epoch, core.log.end_offset)
            role, effects = core.role, step(now, event)
            if isinstance(role, Leader) and core.role is not role:
                replica.resigned = role
            return effects

        def observed_effect(effect: Any) -> None:
            try:
                if type(effect) is Send:
                    self._check_request(replica, effect.request)
                elif type(effect) is Reply and type(effect.response) is VoteResponse:
                    self._check_vote_response(replica, effect.token, effect.response)
            except Violation as violation:
                self._report(violation)
            carry_out(effect)

        core.step, pump._execute = observed_step, observed_effect  # type: ignore[method-assign]
        return replica

    def _check_request(self, replica: _Replica, request: Any) -> None:
        core = replica.core
        if type(request) is VoteRequest and not request.pre_vote:
            self._check_vote(replica, request.epoch, core.key.id)
        elif type(request) is FetchRequest:
            self._epochs[core.key] = max(request.epoch, self._epochs.get(core.key, 0))
            offsets = self._acknowledged[request.epoch]
            if offsets.get(core.key.id) != request.offset:
                offsets[core.key.id] = request.offset
                if core.is_voter and replica.stored.durable_end() < request.offset:
                    replica.stored.fail(f"it acknowledged {request.offset} before its log was durable up to there")

    def _check_vote_response(self, replica: _Replica, token: Any, response: VoteResponse) -> None:
        request, end = replica.vote_requests.pop(token, (None, (0, 0)))
        if request is None or not response.granted or request.pre_vote:
            return
        if (request.last_epoch, request.last_offset) < end:
            replica.stored.fail(f"it granted {request}, but its own log ends at (epoch, offset) {end}")
        self._check_vote(replica, request.epoch, request.candidate.id)

    def _check_vote(self, replica: _Replica, epoch: int, candidate_id: int) -> None:
        first = self._votes.setdefault((replica.core.key, epoch), candidate_id)
        if first != candidate_id:
            replica.stored.fail(f"it voted for {first} and for {candidate_id} in epoch {epoch}")
        if replica.durable_election() != (epoch, candidate_id):
            replica.stored.fail(f"it sent its vote for {candidate_id} in epoch {epoch} before the vote was durable")

    def _check_outline(self, replica: _Replica) -> None:
        outline, stored = replica.core.log, replica.stored
        last_epoch = stored.batches[-1].leader_epoch if stored.end > stored.start else outline.last_epoch
        if (outline.end_offset, outline.last_epoch) != (stored.end, last_epoch):
            stored.fail(f"Raft has the log end {outline.end}, but the files end at {stored.end} in epoch {last_epoch}")
        if outline.durable_offset > max(stored.durable_end(), stored.start):
            stored.fail(f"Raft counts {outline.durable_offset} as durable, but only {stored.durable_end()} is")

    def _check_leader(self, replica: _Replica, role: Leader) -> list[Batch]:
        core, stored, ledger = replica.core, replica.stored, self.ledger
        if role.epoch not in self._leaders:
            self._leaders[role.epoch] = core.key.id
            self._check_election(replica, role)
        if self._leaders[role.epoch] != core.key.id:
            stored.fail(f"it leads epoch {role.epoch}, which node {self._leaders[role.epoch]} also led")
        high_watermark = role.high_watermark
        if high_watermark is None:
            return []
        if (
            high_watermark > stored.start
            and stored.batches[stored.index_of(high_watermark - 1)].leader_epoch != role.epoch
        ):
            stored.fail(f"the high watermark {high_watermark} includes no batch of the leader's epoch {role.epoch}")
        if high_watermark > ledger.end:
            self._check_majority(replica, role.epoch, high_watermark)
        return [batch for batch, _ in ledger.extend(stored, high_watermark, role.epoch)]

    def _check_election(self, replica: _Replica, role: Leader) -> None:
        core = replica.core
        voted = {key.id for (key, epoch), vote in self._votes.items() if (epoch, vote) == (role.epoch, core.key.id)}
        voted = (voted | {core.key.id}) & core.log.voters.ids
        if 2 * len(voted) <= len(core.log.voters):
            replica.stored.fail(f"it leads epoch {role.epoch} with the votes of {voted} out of {core.log.voters.ids}")
        if role.epoch >= self.ledger.leader_epoch:
            self.ledger.check_replica(replica.stored, 0, self.ledger.end, f"it leads epoch {role.epoch}")

    def _check_majority(self, replica: _Replica, epoch: int, offset: int) -> None:
        core = replica.core
        having = {node_id for node_id, end in self._acknowledged[epoch].items() if end >= offset}
        if replica.stored.durable_end() >= offset:
            having.add(core.key.id)
        voter_sets = [core.log.voters.ids]
        if core.log.voters_offset >= offset:  # The change may have been appended after the commit, in the same turn.
            voter_sets.append(core.log.previous_voters.ids)
        if not any(2 * len(having & voters) > len(voters) for voters in voter_sets):
            replica.stored.fail(f"it committed {offset}, which is durable only on {having} of {voter_sets[0]}")
