"""A Raft quorum driven by the test: state machines with perfect disks, manual message delivery and a manual clock.

Example:
    leader, follower, other = quorum.of(3).with_leader(1)
    node.time_out()                  # advance to this node's deadline and tick only this node
    quorum.deliver(node, to=other)   # deliver the messages from `node` to `other`
    quorum.deliver()                 # deliver messages until none are left
    node.assert_sent(VoteResponse, granted=True)
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from random import Random
from typing import Any, NamedTuple, TypeVar

from blumfeld.cluster.raft.core.events import (
    AdvanceLogStart,
    Append,
    AppendEpochStart,
    AppendFetched,
    AppendRecords,
    AppendVoters,
    Effect,
    Event,
    Failure,
    Flush,
    Flushed,
    HighWatermark,
    InstallSnapshot,
    LeaderChanged,
    PeerUnreachable,
    PersistElection,
    Reply,
    ReplyWithRecords,
    ReplyWithSnapshot,
    RequestFailed,
    RequestReceived,
    ResetLog,
    ResponseReceived,
    Send,
    SnapshotInstalled,
    SnapshotTaken,
    Tick,
    Truncate,
    WriteSnapshotPart,
)
from blumfeld.cluster.raft.core.messages import BatchInfo, Request, Response, VersionsRequest, VersionsResponse
from blumfeld.cluster.raft.core.options import RaftOptions
from blumfeld.cluster.raft.core.raft_client import RaftCore
from blumfeld.cluster.raft.core.roles import Follower, Leader, Role
from blumfeld.cluster.raft.core.voters import NO_VOTERS, Endpoint, ReplicaKey, Voter, VoterSet
from blumfeld.cluster.raft.io.recovery import SnapshotInfo, recover
from blumfeld.cluster.raft.listener import LeaderAndEpoch, OffsetAndEpoch
from blumfeld.cluster.raft.quorum_state import ElectionState
from blumfeld.protocol.errors import ErrorCode

LISTENER = "CONTROLLER"
SNAPSHOT_SIZE = 10
T = TypeVar("T")


def key_of(node_id: int) -> ReplicaKey:
    return ReplicaKey(node_id, bytes([node_id]) * 16)


def endpoint_of(node_id: int) -> Endpoint:
    return Endpoint(LISTENER, f"host-{node_id}", 9000 + node_id)


def voters_of(*node_ids: int) -> VoterSet:
    return VoterSet(Voter(key_of(node_id), (endpoint_of(node_id),)) for node_id in node_ids)


class Entry(NamedTuple):
    """A batch and its values."""

    batch: BatchInfo
    values: tuple[Any, ...]


@dataclass
class Envelope:
    """A message in flight."""

    source: int
    target: int
    content: Request | Response
    correlation_id: int


class Node:
    """One replica of the test's quorum."""

    core: RaftCore

    def __init__(self, quorum: Quorum, node_id: int, voters: VoterSet | None) -> None:
        self.quorum = quorum
        self.id = node_id
        self.key = key_of(node_id)
        self.endpoints: tuple[Endpoint, ...] = (endpoint_of(node_id),)
        self.kraft_versions = (0, 1)
        self.persisted: ElectionState | None = None
        self.entries: list[Entry] = []
        self.start_offset = 0
        self.snapshots: dict[OffsetAndEpoch, SnapshotInfo] = {}
        if voters is not None and not len(quorum.static_voters):
            self.snapshots[OffsetAndEpoch(0, 0)] = SnapshotInfo(voters, 1)
        self.holds_flushes = False
        self.flushing: Flush | None = None
        self.effects: list[Effect] = []
        self.sent: list[Request | Response] = []
        self.committed: list[Any] = []
        self.leaders: list[LeaderAndEpoch] = []
        self.last_response: Any = None
        self.start()

    # Lifecycle.

    def start(self) -> None:
        """Start the node from its persisted state."""
        end = self.entries[-1].batch.last_offset + 1 if self.entries else self.start_offset
        epochs: list[tuple[int, int]] = []
        for entry in self.entries:
            if not epochs or epochs[-1][0] < entry.batch.epoch:
                epochs.append((entry.batch.epoch, max(entry.batch.base_offset, self.start_offset)))
        recovered = recover(
            start_offset=self.start_offset,
            end_offset=end,
            epochs=epochs,
            snapshots=self.snapshots,
            control_batches=[entry.batch for entry in self.entries if entry.batch.voters is not None],
            static_voters=self.quorum.static_voters,
        )
        assert recovered.reset_to is None
        self.committed = []
        self.core = RaftCore(
            self.key,
            endpoints=self.endpoints,
            log=recovered.outline,
            persisted=self.persisted,
            random=self.quorum.random,
            options=self.quorum.options,
            bootstrap=self.quorum.bootstrap,
        )
        self.flushing = None
        self.execute(self.core.start(self.quorum.now))

    def restart(self) -> None:
        """Kill and restart the node, breaking its connections."""
        self.quorum.kill(self)
        self.sent.clear()
        self.quorum.revive(self)

    @property
    def role(self) -> Role:
        return self.core.role

    def is_a(self, *roles: type) -> bool:
        """Return whether the node is in one of the given roles."""
        return isinstance(self.core.role, roles)

    def as_a(self, role: type[T]) -> T:
        """Assert that the node is in the given role, and return the role's state."""
        assert isinstance(self.core.role, role), f"node {self.id} is {self.core.role}"
        return self.core.role

    @property
    def values(self) -> list[Any]:
        """The values in the log, without control records."""
        return [value for entry in self.entries for value in entry.values if value != "epoch start"]

    # Events.

    def step(self, event: Event) -> None:
        self.execute(self.core.step(self.quorum.now, event))

    def tick(self) -> None:
        self.step(Tick())

    def time_out(self) -> None:
        """Advance the clock to the deadline of this node's role and tick only this node."""
        role = self.role
        if isinstance(role, Leader):
            deadline = role.check_quorum_deadline
        elif isinstance(role, Follower):
            deadline = role.fetch_deadline
        else:
            deadline = role.election_deadline
        self.quorum.now = max(self.quorum.now, deadline)
        self.tick()

    def append(self, *values: Any) -> int:
        """Append one batch and return its last offset."""
        self.step(Append(self.core.epoch, len(values), values))
        return self.core.log.end_offset - 1

    def flush(self) -> None:
        """Complete the pending flush."""
        assert self.flushing is not None, f"node {self.id} has no pending flush"
        flush, self.flushing = self.flushing, None
        self.step(Flushed(flush.generation, flush.up_to))

    def take_snapshot(self, offset: int | None = None) -> OffsetAndEpoch:
        """Take a snapshot up to `offset`, by default the high watermark."""
        offset = self.core.high_watermark if offset is None else offset
        epoch = next(entry.batch.epoch for entry in self.entries if entry.batch.last_offset == offset - 1)
        id_ = OffsetAndEpoch(offset, epoch)
        self.snapshots[id_] = SnapshotInfo(*self.core.log.voters_at(offset - 1))
        self.step(SnapshotTaken(id_))
        return id_

    # Effects.

    def execute(self, effects: list[Effect]) -> None:
        for effect in effects:
            self.effects.append(effect)
            action = _ACTIONS.get(type(effect))
            if action is not None:
                action(self, effect)

    def _persist(self, effect: PersistElection) -> None:
        self.persisted = effect.state

    def _append_records(self, effect: AppendRecords) -> None:
        self.entries.append(Entry(effect.batch, effect.payload))

    def _append_epoch_start(self, effect: AppendEpochStart) -> None:
        self.entries.append(Entry(effect.batch, ("epoch start",)))

    def _append_voters(self, effect: AppendVoters) -> None:
        self.entries.append(Entry(effect.batch, ()))

    def _append_fetched(self, effect: AppendFetched) -> None:
        self.entries.extend(effect.records[: len(effect.batches)])

    def _truncate(self, effect: Truncate) -> None:
        self.entries = [entry for entry in self.entries if entry.batch.last_offset < effect.offset]

    def _reset(self, effect: ResetLog) -> None:
        self.entries, self.start_offset = [], effect.id.offset

    def _advance_start(self, effect: AdvanceLogStart) -> None:
        self.start_offset = effect.offset
        self.entries = [entry for entry in self.entries if entry.batch.last_offset >= effect.offset]
        for obsolete in effect.obsolete:
            del self.snapshots[obsolete]

    def _flush(self, effect: Flush) -> None:
        assert self.flushing is None, "one flush at a time"
        self.flushing = effect
        if not self.holds_flushes:
            self.flush()

    def _send(self, effect: Send) -> None:
        self.sent.append(effect.request)
        target = int(effect.endpoint.host.removeprefix("host-"))
        self.quorum.in_flight_messages.append(Envelope(self.id, target, effect.request, effect.correlation_id))
        self.quorum.calls[self.id, effect.correlation_id] = target

    def _reply(self, effect: Reply | ReplyWithRecords | ReplyWithSnapshot, response: Response | None = None) -> None:
        response = response or effect.response
        self.sent.append(response)
        if effect.token is None:
            self.last_response = response
        else:
            source, correlation_id = effect.token
            self.quorum.in_flight_messages.append(Envelope(self.id, source, response, correlation_id))

    def _reply_with_records(self, effect: ReplyWithRecords) -> None:
        entries = [entry for entry in self.entries if entry.batch.last_offset >= effect.offset]
        batches = tuple(entry.batch for entry in entries)
        self._reply(effect, effect.response._replace(batches=batches, records=entries))

    def _reply_with_snapshot(self, effect: ReplyWithSnapshot) -> None:
        data = bytes(min(effect.max_bytes, SNAPSHOT_SIZE - effect.position, 4))
        self._reply(effect, effect.response._replace(size=SNAPSHOT_SIZE, data=data))

    def _install(self, effect: InstallSnapshot) -> None:
        found = self.quorum.snapshot(effect.id)
        self.snapshots[effect.id] = found
        self.step(SnapshotInstalled(effect.id, found.voters, found.kraft_version))

    def _high_watermark(self, effect: HighWatermark) -> None:
        self.committed = [
            value
            for entry in self.entries
            if entry.batch.last_offset < effect.offset
            for value in entry.values
            if value != "epoch start"
        ]

    def _leader_changed(self, effect: LeaderChanged) -> None:
        self.leaders.append(effect.leader)

    # Requests and assertions.

    def receive(self, request: Request) -> Any:
        """Pass a request to the node and return its response, or None if the response is delayed."""
        self.last_response = None
        self.step(RequestReceived(request, None))
        return self.last_response

    def assert_sent(self, kind: type[T], **fields: Any) -> T:
        """Assert that the last sent message of this type has these fields, and return it."""
        found = [message for message in self.sent if isinstance(message, kind)]
        assert found, f"node {self.id} sent no {kind.__name__}, but {self.sent}"
        actual = {name: getattr(found[-1], name) for name in fields}
        assert actual == fields
        return found[-1]

    def assert_not_sent(self, kind: type) -> None:
        assert not [message for message in self.sent if isinstance(message, kind)], self.sent

    def clear_history(self) -> Node:
        """Clear the recorded messages and effects."""
        self.sent.clear()
        self.effects.clear()
        return self

    def effects_of(self, kind: type[T]) -> list[T]:
        """Return the recorded effects of this type."""
        return [effect for effect in self.effects if isinstance(effect, kind)]


class Quorum:
    """Nodes, their network and their clock."""

    def __init__(self) -> None:
        self.now = 1_000.0
        self.options = RaftOptions()
        self.nodes: dict[int, Node] = {}
        self.in_flight_messages: list[Envelope] = []
        self.bootstrap: tuple[Endpoint, ...] = ()
        self.static_voters = NO_VOTERS
        """The voters from `controller.quorum.voters`, used when the log has no voter set."""
        self.random = Random(0).random
        self.dead: set[int] = set()
        self.calls: dict[tuple[int, int], int] = {}
        """In-flight requests: (source node, correlation ID) to target node."""

    def of(self, voters: int, observers: int = 0, **options: int) -> Quorum:
        """Create voters with IDs from 1, followed by observers."""
        self.options = self.options._replace(**options)
        voter_ids = range(1, voters + 1)
        self.bootstrap = tuple(endpoint_of(node_id) for node_id in voter_ids)
        for node_id in range(1, voters + observers + 1):
            self.nodes[node_id] = Node(self, node_id, voters_of(*voter_ids) if node_id <= voters else None)
        return self

    def with_leader(self, node_id: int) -> Quorum:
        """Elect a node and deliver all resulting messages."""
        node = self.nodes[node_id]
        self.deliver()
        node.time_out()
        self.deliver()
        assert node.is_a(Leader), node.role
        for other in self:
            other.clear_history()
        return self

    def __iter__(self) -> Iterator[Node]:
        return iter(self.nodes.values())

    def __getitem__(self, node_id: int) -> Node:
        return self.nodes[node_id]

    @property
    def leader(self) -> Node:
        (leader,) = [node for node in self.alive if node.is_a(Leader)]
        return leader

    def snapshot(self, id_: OffsetAndEpoch) -> SnapshotInfo:
        return next(node.snapshots[id_] for node in self if id_ in node.snapshots)

    def advance(self, ms: float) -> None:
        """Advance the clock and tick every live node."""
        self.now += ms
        for node in self.alive:
            node.tick()

    def settle(self, ms: int) -> None:
        """Advance the clock in 10 ms steps, delivering all messages after each step."""
        for _ in range(ms // 10):
            self.advance(10)
            self.deliver()

    # Network.

    def deliver(self, source: Node | None = None, to: Node | None = None, *, rounds: int = 200) -> None:
        """Deliver the queued messages that match `source` and `to`. With neither, deliver until none are left."""
        if source is not None or to is not None:
            for envelope in self._take(source, to):
                self._deliver_one(envelope)
            return
        for _ in range(rounds):
            if not self.in_flight_messages:
                return
            self._deliver_one(self.in_flight_messages.pop(0))
        raise AssertionError(f"message delivery did not terminate: {self.in_flight_messages}")

    def deliver_between(self, *nodes: Node, rounds: int = 200) -> None:
        """Deliver messages among these nodes until none are left, and drop all other messages."""
        ids = {node.id for node in nodes}
        for _ in range(rounds):
            self.in_flight_messages = [
                envelope for envelope in self.in_flight_messages if {envelope.source, envelope.target} <= ids
            ]
            if not self.in_flight_messages:
                return
            self._deliver_one(self.in_flight_messages.pop(0))
        raise AssertionError(f"message delivery did not terminate: {self.in_flight_messages}")

    def lose(self, source: Node | None = None, to: Node | None = None) -> None:
        """Drop the queued messages that match `source` and `to`."""
        self._take(source, to)

    def kill(self, node: Node) -> None:
        """Kill a node: its connections break and new ones are refused."""
        self.lose(node)
        self.lose(to=node)
        self.dead.add(node.id)
        for (source, correlation_id), target in list(self.calls.items()):
            if source == node.id:
                del self.calls[source, correlation_id]
            elif target == node.id:
                del self.calls[source, correlation_id]
                self.nodes[source].step(RequestFailed(correlation_id, Failure.LOST))

    def revive(self, node: Node) -> None:
        """Restart a killed node."""
        self.dead.discard(node.id)
        node.start()

    @property
    def alive(self) -> list[Node]:
        return [node for node in self if node.id not in self.dead]

    def _take(self, source: Node | None, target: Node | None) -> list[Envelope]:
        def fits(envelope: Envelope) -> bool:
            return (source is None or envelope.source == source.id) and (target is None or envelope.target == target.id)

        taken = [envelope for envelope in self.in_flight_messages if fits(envelope)]
        self.in_flight_messages = [envelope for envelope in self.in_flight_messages if not fits(envelope)]
        return taken

    def _deliver_one(self, envelope: Envelope) -> None:
        target = self.nodes[envelope.target]
        if target.id in self.dead:
            source = self.nodes[envelope.source]
            source.step(PeerUnreachable(target.id, "refused"))
            source.step(RequestFailed(envelope.correlation_id, Failure.REFUSED))
        elif isinstance(envelope.content, VersionsRequest):  # normally served by the listener
            versions = VersionsResponse(ErrorCode.NONE, 0, None, (), *target.kraft_versions)
            self.in_flight_messages.append(Envelope(target.id, envelope.source, versions, envelope.correlation_id))
        elif hasattr(envelope.content, "error"):
            self.calls.pop((target.id, envelope.correlation_id), None)
            target.step(ResponseReceived(envelope.correlation_id, envelope.content))  # type: ignore[arg-type]
        else:
            target.step(RequestReceived(envelope.content, (envelope.source, envelope.correlation_id)))


_ACTIONS: dict[type, Callable[[Node, Any], None]] = {
    PersistElection: Node._persist,
    AppendRecords: Node._append_records,
    AppendEpochStart: Node._append_epoch_start,
    AppendVoters: Node._append_voters,
    AppendFetched: Node._append_fetched,
    Truncate: Node._truncate,
    ResetLog: Node._reset,
    AdvanceLogStart: Node._advance_start,
    Flush: Node._flush,
    Send: Node._send,
    Reply: Node._reply,
    ReplyWithRecords: Node._reply_with_records,
    ReplyWithSnapshot: Node._reply_with_snapshot,
    WriteSnapshotPart: lambda node, effect: None,
    InstallSnapshot: Node._install,
    HighWatermark: Node._high_watermark,
    LeaderChanged: Node._leader_changed,
}

__all__ = ["LISTENER", "NO_VOTERS", "Node", "Quorum", "endpoint_of", "key_of", "voters_of"]
