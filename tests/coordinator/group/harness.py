"""A harness for the group state machine, with an in-memory log, a manual clock and request helpers.

Example:
    world = GroupHarness()
    ada, bob = world.stable("g", "ada", "bob")
    world.advance(10_001)
    bob.heartbeat().assert_error(ErrorCode.UNKNOWN_MEMBER_ID)
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from itertools import groupby
from typing import Any

from blumfeld.coordinator.group.classic import ClassicGroup
from blumfeld.coordinator.group.config import GroupConfig
from blumfeld.coordinator.group.group_metadata_manager import GroupMachine
from blumfeld.coordinator.group.member import Client
from blumfeld.coordinator.group.modern.metadata import Topic
from blumfeld.coordinator.runtime.deadlines import DeadlineQueue
from blumfeld.coordinator.runtime.decision import Decision, LogRecord, Ticket
from blumfeld.env.entropy import SeededEntropy
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.heartbeat import HeartbeatRequest, HeartbeatResponse
from blumfeld.protocol.messages.join_group import JoinGroupRequest, JoinGroupResponse
from blumfeld.protocol.messages.leave_group import LeaveGroupRequest
from blumfeld.protocol.messages.offset_commit import OffsetCommitRequest
from blumfeld.protocol.messages.offset_delete import OffsetDeleteRequest
from blumfeld.protocol.messages.offset_fetch import OffsetFetchRequest, OffsetFetchResponse
from blumfeld.protocol.messages.sync_group import SyncGroupRequest

START_MS = 1_700_000_000_000
SESSION_MS = 10_000
REBALANCE_MS = 60_000


def subscription(*topics: str) -> bytes:
    """Encode a ConsumerProtocolSubscription, version 0."""
    names = b"".join(len(t).to_bytes(2, "big") + t.encode() for t in topics)
    return b"\0\0" + len(topics).to_bytes(4, "big") + names + b"\xff\xff\xff\xff"


Protocols = tuple[tuple[str, bytes], ...]
RANGE: Protocols = (("range", subscription("orders")),)


class CapturedResponse(Ticket):
    """A ticket that captures the response to a request."""

    def __init__(self) -> None:
        self.response: Any = None
        self.failure: ErrorCode | None = None

    @property
    def is_pending(self) -> bool:
        return self.response is None and self.failure is None

    @property
    def error(self) -> ErrorCode:
        assert self.response is not None, "the request has no response"
        return ErrorCode(self.response.error_code)

    def assert_error(self, error: ErrorCode) -> CapturedResponse:
        assert self.error is error, f"{self.error!r}, expected {error!r}"
        return self

    def assert_pending(self) -> CapturedResponse:
        assert self.is_pending, f"expected a pending request, got {self.response}"
        return self

    def ok(self) -> Any:
        """Assert that the response has no error and return it."""
        self.assert_error(ErrorCode.NONE)
        return self.response


class MachineTimers:
    """Timers on a manual clock."""

    def __init__(self) -> None:
        self.now_ms = 0
        self.queue = DeadlineQueue()

    def schedule(self, key: tuple[str, ...], delay_ms: int) -> None:
        self.queue.schedule(key, self.now_ms + max(delay_ms, 0))

    def cancel(self, key: tuple[str, ...]) -> None:
        self.queue.cancel(key)

    def left(self, *key: str) -> int | None:
        """Return the milliseconds until the deadline of `key`, or None if it is not scheduled."""
        due = self.queue.due(key)
        return None if due is None else due - self.now_ms


class FakeTopics:
    """Fake cluster metadata that the test changes."""

    def __init__(self, **partition_counts: int) -> None:
        self.version = 0
        self.topics: dict[str, Topic] = {}
        self.group_configs: dict[str, dict[str, str]] = {}
        self.on_change: list[Callable[[set[str]], None]] = []
        for name, count in partition_counts.items():
            self.put(name, count)

    def put(self, name: str, partition_count: int) -> Topic:
        """Create a topic or change its partition count."""
        known = self.topics.get(name)
        self.version += 1
        topic_id = self.version.to_bytes(16, "big") if known is None else known.id
        self.topics[name] = topic = Topic(name, topic_id, partition_count)
        for listener in self.on_change:
            listener({name})
        return topic

    def delete(self, name: str) -> None:
        self.version += 1
        del self.topics[name]
        for listener in self.on_change:
            listener({name})

    def topic(self, name: str) -> Topic | None:
        return self.topics.get(name)

    def topic_by_id(self, topic_id: bytes) -> Topic | None:
        return next((topic for topic in self.topics.values() if topic.id == topic_id), None)

    def names(self) -> Collection[str]:
        return list(self.topics)

    def racks(self, topic_id: bytes) -> Iterator[Sequence[str]]:
        topic = self.topic_by_id(topic_id)
        return iter([()] * (topic.partition_count if topic else 0))

    def configs(self, group_id: str) -> Mapping[str, str]:
        return self.group_configs.get(group_id, {})


class GroupHarness:
    """One partition of `__consumer_offsets`."""

    def __init__(
        self,
        log: list[LogRecord] | None = None,
        *,
        seed: int = 1,
        now_ms: int = START_MS,
        topics: FakeTopics | None = None,
        **config: Any,
    ) -> None:
        self.config = GroupConfig()._replace(**{"initial_rebalance_delay_ms": 0, **config})
        self.seed = seed
        self.now_ms = now_ms
        self.timers = MachineTimers()
        self.max_record_bytes = 1 << 20
        self.topics = topics or FakeTopics(orders=4, users=2)
        self.machine = GroupMachine(
            self.timers, self.config, SeededEntropy(seed), lambda: self.max_record_bytes, self.topics
        )
        self.topics.on_change = [self.machine.topics_changed]
        self.log: list[LogRecord] = []
        self.append_error = ErrorCode.NONE
        for record in log or []:
            self.write(record)
        self.apply_decision(self.machine.on_loaded(now_ms))

    # Fake runtime.

    def write(self, record: LogRecord, producer_id: int = -1) -> None:
        """Append a record and replay it from its bytes, as loading does."""
        decoded = self.machine.decode(record.key_bytes, record.value_bytes)
        self.log.append(record)
        if decoded is not None:
            self.machine.replay(decoded, len(self.log) - 1, producer_id)

    def apply_decision(self, decision: Decision, ticket: CapturedResponse | None = None, producer_id: int = -1) -> None:
        """Apply a decision as `Shard.apply_decision` does, on a log that commits immediately."""
        answers = list(decision.responses)
        if decision.records and self.append_error is not ErrorCode.NONE:
            concerned = [answer.ticket for answer in answers] + ([ticket] if ticket else [])
            for refused in concerned:
                assert isinstance(refused, CapturedResponse)
                refused.failure = self.append_error
            return
        for record in decision.records:
            self.log.append(record)
            self.machine.replay(record, len(self.log) - 1, producer_id)
        if decision.then is not None:
            further = decision.then()
            assert not further.records
            answers += further.responses
        for answer in answers:
            assert isinstance(answer.ticket, CapturedResponse)
            assert answer.ticket.response is None, "the request got two responses"
            answer.ticket.response = answer.response

    def advance(self, ms: int) -> None:
        """Advance the clock and fire due timers in order."""
        end = self.timers.now_ms + ms
        while (due := self.timers.queue.next_due()) is not None and due <= end:
            self._set_time(max(due, self.timers.now_ms))
            key = self.timers.queue.pop(self.timers.now_ms)
            if isinstance(key, tuple):
                self.apply_decision(self.machine.expire(key, self.now_ms))
        self._set_time(end)

    def _set_time(self, timer_ms: int) -> None:
        self.now_ms += timer_ms - self.timers.now_ms
        self.timers.now_ms = timer_ms

    def settle(self) -> None:
        """Fire the timers that are already due, such as an initial rebalance delay of 0."""
        self.advance(0)

    def restarted(self, **config: Any) -> GroupHarness:
        """Return a new harness loaded from this one's log, as after coordinator failover."""
        values = {**self.config._asdict(), **config}
        return GroupHarness(self.log, seed=self.seed + 1, now_ms=self.now_ms, topics=self.topics, **values)

    # --- requests --------------------------------------------------------------------------------------------------

    def join(
        self,
        group_id: str = "g",
        member_id: str = "",
        *,
        instance_id: str | None = None,
        protocols: Protocols = RANGE,
        protocol_type: str = "consumer",
        session_timeout_ms: int = SESSION_MS,
        rebalance_timeout_ms: int = REBALANCE_MS,
        version: int = 9,
        client_id: str = "client",
        connection_id: int = -1,
    ) -> CapturedResponse:
        ticket = CapturedResponse()
        request = JoinGroupRequest(
            group_id=group_id,
            session_timeout_ms=session_timeout_ms,
            rebalance_timeout_ms=rebalance_timeout_ms,
            member_id=member_id,
            group_instance_id=instance_id,
            protocol_type=protocol_type,
            protocols=[JoinGroupRequest.Protocol(name=name, metadata=metadata) for name, metadata in protocols],
        )
        client = Client(client_id, "/127.0.0.1", connection_id)
        self.apply_decision(self.machine.join(request, version, client, ticket, self.now_ms), ticket)
        return ticket

    def sync(
        self,
        member_id: str,
        generation: int,
        assignments: dict[str, bytes] | None = None,
        *,
        group_id: str = "g",
        instance_id: str | None = None,
        protocol_type: str | None = None,
        protocol_name: str | None = None,
    ) -> CapturedResponse:
        ticket = CapturedResponse()
        request = SyncGroupRequest(
            group_id=group_id,
            generation_id=generation,
            member_id=member_id,
            group_instance_id=instance_id,
            protocol_type=protocol_type,
            protocol_name=protocol_name,
            assignments=[
                SyncGroupRequest.Assignment(member_id=m, assignment=a) for m, a in (assignments or {}).items()
            ],
        )
        self.apply_decision(self.machine.sync(request, ticket, self.now_ms), ticket)
        return ticket

    def heartbeat(
        self, member_id: str, generation: int, *, group_id: str = "g", instance_id: str | None = None
    ) -> CapturedResponse:
        ticket = CapturedResponse()
        request = HeartbeatRequest(
            group_id=group_id, generation_id=generation, member_id=member_id, group_instance_id=instance_id
        )
        ticket.response = HeartbeatResponse(error_code=self.machine.heartbeat(request))
        return ticket

    def remove(self, *members: tuple[str, str | None] | str, group_id: str = "g") -> CapturedResponse:
        ticket = CapturedResponse()
        pairs = [(m, None) if isinstance(m, str) else m for m in members]
        request = LeaveGroupRequest(
            group_id=group_id,
            members=[LeaveGroupRequest.Member(member_id=m, group_instance_id=i) for m, i in pairs],
        )
        self.apply_decision(self.machine.leave(request, ticket, self.now_ms), ticket)
        return ticket

    def commit(
        self,
        offsets: dict[tuple[str, int], int],
        *,
        group_id: str = "g",
        member_id: str = "",
        generation: int = -1,
        instance_id: str | None = None,
        metadata: str | None = None,
        retention_ms: int = -1,
        topic_id: bytes = bytes(16),
        version: int = 9,
        producer_id: int = -1,
    ) -> CapturedResponse:
        """Commit offsets, transactionally if a producer ID is given."""
        ticket = CapturedResponse()
        request = OffsetCommitRequest(
            group_id=group_id,
            generation_id_or_member_epoch=generation,
            member_id=member_id,
            group_instance_id=instance_id,
            retention_time_ms=retention_ms,
            topics=[
                OffsetCommitRequest.Topic(
                    name=topic,
                    topic_id=topic_id,
                    partitions=[
                        OffsetCommitRequest.Topic.Partition(
                            partition_index=partition, committed_offset=offset, committed_metadata=metadata
                        )
                        for (_, partition), offset in entries
                    ],
                )
                for topic, entries in groupby(offsets.items(), key=lambda entry: entry[0][0])
            ],
        )
        if producer_id == -1:
            self.apply_decision(self.machine.commit(request, version, ticket, self.now_ms), ticket)
        else:
            decision = self.machine.commit_in_transaction(request, 5, ticket, self.now_ms)
            self.apply_decision(decision, ticket, producer_id)
        return ticket

    def commit_error(self, *args: Any, **kwargs: Any) -> ErrorCode:
        """Commit offsets and return the error code of the first partition."""
        return ErrorCode(self.commit(*args, **kwargs).response.topics[0].partitions[0].error_code)

    def fetch(
        self,
        wanted: dict[str, list[int]] | None,
        *,
        group_id: str = "g",
        require_stable: bool = False,
        topic_id: bytes = bytes(16),
    ) -> OffsetFetchResponse.Group:
        ticket = CapturedResponse()
        topics = None
        if wanted is not None:
            topics = [
                OffsetFetchRequest.Group.Topic(name=name, topic_id=topic_id, partition_indexes=partitions)
                for name, partitions in wanted.items()
            ]
        request = OffsetFetchRequest.Group(group_id=group_id, topics=topics)
        self.apply_decision(self.machine.fetch(request, ticket, require_stable=require_stable), ticket)
        group: OffsetFetchResponse.Group = ticket.response.groups[0]
        return group

    def offsets(self, group_id: str = "g", **kwargs: Any) -> dict[tuple[str, int], int]:
        """Return all committed offsets of the group."""
        answer = self.fetch(None, group_id=group_id, **kwargs)
        return {(t.name, p.partition_index): p.committed_offset for t in answer.topics for p in t.partitions}

    def delete_offsets(self, wanted: dict[str, list[int]], group_id: str = "g") -> CapturedResponse:
        ticket = CapturedResponse()
        request = OffsetDeleteRequest(
            group_id=group_id,
            topics=[
                OffsetDeleteRequest.Topic(
                    name=name,
                    partitions=[OffsetDeleteRequest.Topic.Partition(partition_index=p) for p in partitions],
                )
                for name, partitions in wanted.items()
            ],
        )
        self.apply_decision(self.machine.delete_offsets(request, ticket), ticket)
        return ticket

    def delete(self, *group_ids: str) -> list[ErrorCode]:
        ticket = CapturedResponse()
        self.apply_decision(self.machine.delete(group_ids, ticket), ticket)
        return [ErrorCode(result.error_code) for result in ticket.response.results]

    # Scenarios.

    def group(self, group_id: str = "g") -> ClassicGroup:
        return self.machine.groups[group_id]

    def state(self, group_id: str = "g") -> str:
        return str(self.machine.describe(group_id, 5).group_state)

    def consumer(self, name: str, group_id: str = "g", **join: Any) -> Consumer:
        return Consumer(self, name, group_id, **join)

    def stable(self, group_id: str, *names: str, **join: Any) -> list[Consumer]:
        """Create a stable group with these members and return them."""
        consumers = [self.consumer(name, group_id, **join) for name in names]
        self.rebalance(*consumers)
        return consumers

    def rebalance(self, *consumers: Consumer) -> None:
        """Join and sync all the consumers."""
        for consumer in consumers:
            consumer.join()
        self.settle()
        while any(consumer.joining.is_pending for consumer in consumers):
            for consumer in consumers:
                if not consumer.joining.is_pending and consumer.heartbeat().response.error_code:
                    consumer.join()
        for consumer in consumers:
            consumer.apply_join_response()
        for consumer in sorted(consumers, key=lambda c: c.is_leader):
            consumer.sync()
        assert all(consumer.syncing.error is ErrorCode.NONE for consumer in consumers)


class Consumer:
    """A fake classic consumer that tracks its member ID and generation."""

    def __init__(self, world: GroupHarness, name: str, group_id: str, **join: Any) -> None:
        self.world = world
        self.name = name
        self.group_id = group_id
        self.join_arguments = join
        self.member_id = ""
        self.generation = -1
        self.is_leader = False
        self.members: list[JoinGroupResponse.Member] = []
        self.assignment = b""
        self.joining = CapturedResponse()
        self.syncing = CapturedResponse()

    def join(self) -> CapturedResponse:
        """Send JoinGroup, and repeat it after MEMBER_ID_REQUIRED."""
        self.joining = self.world.join(self.group_id, self.member_id, client_id=self.name, **self.join_arguments)
        if not self.joining.is_pending and self.joining.response.error_code == ErrorCode.MEMBER_ID_REQUIRED:
            self.member_id = self.joining.response.member_id
            return self.join()
        return self.joining

    def apply_join_response(self) -> JoinGroupResponse:
        """Apply and return the JoinGroup response."""
        response: JoinGroupResponse = self.joining.ok()
        self.member_id = response.member_id
        self.generation = response.generation_id
        self.is_leader = response.leader == response.member_id
        self.members = response.members
        return response

    def sync(self, assignments: dict[str, bytes] | None = None) -> CapturedResponse:
        """Send SyncGroup. By default the leader assigns each member its own ID as bytes."""
        if self.is_leader and assignments is None:
            assignments = {member.member_id: member.member_id.encode() for member in self.members}
        self.syncing = self.world.sync(self.member_id, self.generation, assignments, group_id=self.group_id)
        return self.syncing

    def heartbeat(self) -> CapturedResponse:
        return self.world.heartbeat(self.member_id, self.generation, group_id=self.group_id)

    def remove(self) -> CapturedResponse:
        return self.world.remove(self.member_id, group_id=self.group_id)

    def commit(self, offsets: dict[tuple[str, int], int], **arguments: Any) -> ErrorCode:
        return self.world.commit_error(
            offsets, group_id=self.group_id, member_id=self.member_id, generation=self.generation, **arguments
        )

    @property
    def expected_assignment(self) -> bytes:
        """The assignment that this member gets from the default `sync`."""
        return self.member_id.encode()
