"""The machine of one partition of `__consumer_offsets`: every group request and deadline, and replay.

Owns the groups and offsets of the partition; the decisions are its parts' (`join.py`, `sync.py`, `offsets.py`, …).
Pure: see `coordinator/runtime/decision.py`. Groups of the newer protocols are of kinds (`modern/kind.py`), which are
imported when the first such group is there or asked for.

Law: loading a machine's log gives its `durable_state()` again, as far as that tells of groups that are at rest, and
all its offsets; groups in a rebalance go back to the generation before.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, cast

from blumfeld.coordinator.group import records
from blumfeld.coordinator.group.classic import ClassicGroup
from blumfeld.coordinator.group.expiry import SWEEP_KEY, Expiry
from blumfeld.coordinator.group.join import Join, Joining
from blumfeld.coordinator.group.modern.kind import Kind, Partition
from blumfeld.coordinator.group.modern.metadata import Metadata, TopicHashes
from blumfeld.coordinator.group.offset_store import OffsetStore
from blumfeld.coordinator.group.offsets import Offsets
from blumfeld.coordinator.group.overview import Overview
from blumfeld.coordinator.group.rebalance import Rebalances
from blumfeld.coordinator.group.records import CommittedOffset
from blumfeld.coordinator.group.state import GroupState
from blumfeld.coordinator.group.sync import Syncing
from blumfeld.coordinator.runtime.decision import NOTHING, Decision, LogRecord, Ticket, Timers
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.offsets_log import (
    GroupMetadataKey,
    LegacyOffsetCommitKey,
    LegacyOffsetCommitValue,
    OffsetCommitKey,
)

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator

    from blumfeld.coordinator.group.config import GroupConfig
    from blumfeld.coordinator.group.consumer.group import ConsumerGroup
    from blumfeld.coordinator.group.consumer.groups import ConsumerGroups
    from blumfeld.coordinator.group.member import Client, Member
    from blumfeld.coordinator.group.modern.group import ModernGroup
    from blumfeld.coordinator.group.share.groups import ShareGroups
    from blumfeld.coordinator.group.streams.groups import StreamsGroups
    from blumfeld.env.entropy import Entropy
    from blumfeld.protocol.messages.describe_groups import DescribeGroupsResponse
    from blumfeld.protocol.messages.heartbeat import HeartbeatRequest
    from blumfeld.protocol.messages.join_group import JoinGroupRequest
    from blumfeld.protocol.messages.leave_group import LeaveGroupRequest
    from blumfeld.protocol.messages.list_groups import ListGroupsResponse
    from blumfeld.protocol.messages.offset_commit import OffsetCommitRequest
    from blumfeld.protocol.messages.offset_delete import OffsetDeleteRequest
    from blumfeld.protocol.messages.offset_fetch import OffsetFetchRequest
    from blumfeld.protocol.messages.sync_group import SyncGroupRequest

CLASSIC_HEARTBEAT_MS = 3_000
"""How often clients of the classic protocol send heartbeats, unless told otherwise."""
DELAYED_MS = 500


def _consumer_groups(partition: Partition) -> Kind:
    from blumfeld.coordinator.group.consumer.groups import ConsumerGroups

    return ConsumerGroups(partition)


def _share_groups(partition: Partition) -> Kind:
    from blumfeld.coordinator.group.share.groups import ShareGroups

    return ShareGroups(partition)


def _streams_groups(partition: Partition) -> Kind:
    from blumfeld.coordinator.group.streams.groups import StreamsGroups

    return StreamsGroups(partition)


KINDS: dict[str, Callable[[Partition], Kind]] = {
    "consumer": _consumer_groups,
    "share": _share_groups,
    "streams": _streams_groups,
}
KIND_OF_RECORD = {
    **dict.fromkeys((3, 4, 5, 6, 7, 8, 16), "consumer"),
    **dict.fromkeys((10, 11, 12, 13, 14, 15), "share"),
    **dict.fromkeys((17, 19, 20, 21, 22, 23), "streams"),
}
"""Whose records have these key types."""


class GroupMachine:
    """All groups of one partition.

    Args:
        timers: its deadlines.
        config: the options that groups obey.
        entropy: where member ids come from.
        max_record_bytes: how large a batch of the log may be, now.
        metadata: topics, and configs of groups.
    """

    def __init__(
        self,
        timers: Timers,
        config: GroupConfig,
        entropy: Entropy,
        max_record_bytes: Callable[[], int],
        metadata: Metadata,
    ) -> None:
        self.groups: dict[str, ClassicGroup] = {}
        self.modern: dict[str, ModernGroup[Any]] = {}
        """Groups of the newer protocols; an id is here or in `groups`."""
        self.offsets = OffsetStore()
        self._config = config
        self._rebalances = Rebalances(timers, config)
        self._joining = Joining(self.groups, self._rebalances, config, entropy, max_record_bytes)
        self._syncing = Syncing(self.groups, self._rebalances)
        self._offsets = Offsets(self.groups, self.modern, self.offsets, self._rebalances, config, max_record_bytes)
        self._overview = Overview(self.groups, self.modern, self.offsets)
        self._expiry = Expiry(self.groups, self.modern, self.offsets, timers, config)
        self._kinds: dict[str, Any] = {}
        self._partition = Partition(
            self.groups,
            self.modern,
            self.offsets,
            self._rebalances,
            self._joining,
            timers,
            config,
            entropy,
            metadata,
            TopicHashes(metadata),
            max_record_bytes,
        )

    def kind(self, name: str) -> Kind:
        """The groups of a newer protocol."""
        found: Kind | None = self._kinds.get(name)
        if found is None:
            found = self._kinds[name] = KINDS[name](self._partition)
        return found

    @property
    def consumer(self) -> ConsumerGroups:
        """Consumer groups (KIP-848)."""
        known: ConsumerGroups | None = self._kinds.get("consumer")  # each heartbeat of theirs comes here
        return cast("ConsumerGroups", self.kind("consumer")) if known is None else known

    @property
    def share(self) -> ShareGroups:
        """Share groups (KIP-932)."""
        return cast("ShareGroups", self.kind("share"))

    @property
    def streams(self) -> StreamsGroups:
        """Streams groups (KIP-1071)."""
        return cast("StreamsGroups", self.kind("streams"))

    # --- requests --------------------------------------------------------------------------------------------------

    def join(self, request: JoinGroupRequest, version: int, client: Client, ticket: Ticket, now_ms: int) -> Decision:
        """JoinGroup."""
        join = Join.of(request, version, client, ticket)
        group = self.modern.get(request.group_id)
        if group is None:
            return self._joining.join(join, now_ms)
        if group.is_empty and group.MAY_BECOME_CLASSIC:
            return self._joining.create(join, now_ms, group.tombstones())
        consumers = self._consumers(request.group_id)
        if consumers is not None:
            return self.consumer.classic.join(join, consumers, now_ms)
        return join.refused(ErrorCode.INCONSISTENT_GROUP_PROTOCOL)

    def _consumers(self, group_id: str) -> ConsumerGroup | None:
        """The consumer group of that id, which classic members may be in."""
        group = self.modern.get(group_id)
        return cast("ConsumerGroup", group) if group is not None and group.KIND == "consumer" else None

    def sync(self, request: SyncGroupRequest, ticket: Ticket, now_ms: int) -> Decision:
        """SyncGroup."""
        consumers = self._consumers(request.group_id)
        if consumers is not None:
            return self.consumer.classic.sync(request, consumers, ticket)
        return self._syncing.sync(request, ticket, now_ms)

    def heartbeat(self, request: HeartbeatRequest) -> ErrorCode:
        """Heartbeat: what the member is told."""
        consumers = self._consumers(request.group_id) if self.modern else None
        if consumers is not None:
            return self.consumer.classic.heartbeat(request, consumers)
        return self._syncing.heartbeat(request)

    def leave(self, request: LeaveGroupRequest, ticket: Ticket, now_ms: int) -> Decision:
        """LeaveGroup."""
        consumers = self._consumers(request.group_id)
        if consumers is not None:
            return self.consumer.classic.leave(request, consumers, ticket, now_ms)
        return self._syncing.leave(request, ticket, now_ms)

    def commit(self, request: OffsetCommitRequest, version: int, ticket: Ticket, now_ms: int) -> Decision:
        """OffsetCommit."""
        return self._offsets.commit(request, version, ticket, now_ms)

    def commit_in_transaction(
        self,
        request: OffsetCommitRequest,
        ticket: Ticket,
        now_ms: int,
    ) -> Decision:
        """TxnOffsetCommit. The records are to be written in the producer's name; they count when its marker comes."""
        return self._offsets.commit_in_transaction(request, ticket, now_ms)

    def fetch(self, request: OffsetFetchRequest.Group, ticket: Ticket, *, require_stable: bool) -> Decision:
        """OffsetFetch of one group."""
        return self._offsets.fetch(request, ticket, require_stable=require_stable)

    def delete_offsets(self, request: OffsetDeleteRequest, ticket: Ticket) -> Decision:
        """OffsetDelete."""
        return self._offsets.delete(request, ticket)

    def describe(self, group_id: str, version: int) -> DescribeGroupsResponse.Group:
        """DescribeGroups of one group."""
        return self._overview.describe(group_id, version)

    def list(self, states: Collection[str], types: Collection[str]) -> Iterator[ListGroupsResponse.Group]:
        """ListGroups of this partition."""
        return self._overview.list(states, types)

    def delete(self, group_ids: Collection[str], ticket: Ticket) -> Decision:
        """DeleteGroups of this partition."""
        return self._overview.delete(group_ids, ticket)

    def forget_topics(self, deleted: Collection[tuple[str, bytes]]) -> Decision:
        """Topics, given by name and id, were deleted."""
        return self._expiry.forget_topics(deleted)

    def forget_shared_topics(self, topic_ids: Collection[bytes]) -> Decision:
        """Topics were deleted: share groups have no state of them any more."""
        return self.share.forget_topics(topic_ids) if "share" in self._kinds else NOTHING

    def is_share_group(self, group_id: str) -> bool:
        """Whether it is one."""
        group = self.modern.get(group_id)
        return group is not None and group.KIND == "share"

    def topics_changed(self, names: Collection[str]) -> None:
        """These topics were made, grew, moved or are gone: groups look at them again."""
        if self._kinds:
            self._partition.hashes.forget(names)
            for kind in self._kinds.values():
                kind.topics_changed(names)

    def hurry(self, group_id: str, member_id: str, timeout_ms: int) -> None:
        """The member's connection is gone: unless it is heard of again soon, it is gone too. Static ones may return."""
        group = self.groups.get(group_id)
        member = None if group is None else group.members.get(member_id)
        if group is not None and member is not None and not member.is_static:
            self._rebalances.hear_of(group, member, min(timeout_ms, member.session_timeout_ms))

    # --- deadlines -------------------------------------------------------------------------------------------------

    def patience_ms(self, key: tuple[str, ...]) -> int:
        """How long it may take until a member is heard of again whose session that is; 0 for other deadlines."""
        if key[0] == "session":
            return CLASSIC_HEARTBEAT_MS + DELAYED_MS
        if key[0] not in self._kinds or key[1] != "session":
            return 0
        member = self.modern[key[2]].members.get(key[3]) if key[2] in self.modern else None
        if getattr(member, "classic", None) is not None:
            return CLASSIC_HEARTBEAT_MS + DELAYED_MS
        return self._partition.setting(key[2], f"{key[0]}.heartbeat.interval.ms") + DELAYED_MS

    def on_loaded(self, now_ms: int) -> Decision:
        """Every member in the log has a full session to be heard of; groups that are too large shed members."""
        for group in self.groups.values():
            for member in group.members.values():
                self._rebalances.hear_of(group, member)
            reason = None
            if len(group.members) > self._config.max_size:
                reason = "it is larger than group.max.size"
            elif group.members and group.leader is None:
                reason = "it was a consumer group"
            if reason is not None:
                decision = self._rebalances.prepare(group, now_ms, [], reason)
                assert not decision.records
                assert not decision.answers
        for kind in self._kinds.values():
            kind.on_loaded(now_ms)
        self._expiry.start()
        return self.share.forget_missing_topics() if "share" in self._kinds else NOTHING

    def expire(self, key: tuple[str, ...], now_ms: int) -> Decision:
        """A deadline is due: ("session", group, member), ("join", group), ("sync", group), ("sweep",) or a kind's."""
        if key == SWEEP_KEY:
            return self._expiry.sweep(now_ms)
        kind: Kind | None = self._kinds.get(key[0])
        if kind is not None:
            return kind.expire(key, now_ms)
        group = self.groups.get(key[1])
        if group is None:
            return NOTHING
        if key[0] == "session":
            return self._rebalances.expire_session(group, key[2], now_ms)
        if key[0] == "join":
            return self._rebalances.expire_join(group, now_ms)
        assert key[0] == "sync"
        return self._rebalances.expire_sync(group, now_ms)

    # --- replay ----------------------------------------------------------------------------------------------------

    def decode(self, key: bytes, value: bytes | None) -> LogRecord | None:
        """A record of the log; None for a type that is not known."""
        return records.decode(key, value)

    def replay(self, record: LogRecord, offset: int, producer_id: int = -1) -> None:
        """Let a record take effect, live or from the log."""
        key, value = record.key, record.value
        if isinstance(key, OffsetCommitKey | LegacyOffsetCommitKey):
            if value is None:
                self.offsets.remove(key.group, key.topic, key.partition)
                return
            if isinstance(value, LegacyOffsetCommitValue):
                committed = CommittedOffset(
                    value.offset, -1, value.metadata, value.commit_timestamp, record_offset=offset
                )
            else:
                committed = CommittedOffset.of_record(value, offset)
            self.offsets.put(key.group, key.topic, key.partition, committed, producer_id)
            self._partition.ensure(key.group)
        elif isinstance(key, GroupMetadataKey):
            if value is None:
                self._partition.drop_classic(key.group)
            else:
                group = self.groups.setdefault(key.group, ClassicGroup(key.group))
                for member in group.replay(value):
                    self._rebalances.forget_session(group, member.member_id)
        else:
            self.kind(KIND_OF_RECORD[key.KEY]).replay(record)

    def replay_end_transaction(self, producer_id: int, *, committed: bool) -> None:
        """A transaction that committed offsets has ended."""
        self.offsets.end_transaction(producer_id, committed=committed)

    def durable_state(self) -> tuple[dict[str, object], object, dict[str, object]]:
        """What the log determines, in a form that compares: classic groups at rest, offsets, groups of newer kinds."""
        groups: dict[str, object] = {
            group_id: (
                group.state,
                group.generation,
                group.protocol_type,
                group.protocol_name,
                group.leader,
                group.state_timestamp_ms,
                {member.member_id: _durable(member, group.protocol_name) for member in group.members.values()},
            )
            for group_id, group in self.groups.items()
            if group.state in (GroupState.EMPTY, GroupState.STABLE)
        }
        return groups, self.offsets.snapshot(), {name: group.durable_state() for name, group in self.modern.items()}


def _durable(member: Member, protocol: str | None) -> tuple[object, ...]:
    return (
        member.instance_id,
        member.client_id,
        member.client_host,
        member.session_timeout_ms,
        member.rebalance_timeout_ms,
        member.metadata(protocol),
        member.assignment,
    )
