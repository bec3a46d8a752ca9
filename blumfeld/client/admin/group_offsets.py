"""Plan and apply offset resets, delete committed offsets, and delete groups.

While a group has members, the broker accepts offset commits only from those members. An operation that needs an empty
group raises `GroupNotEmpty` if the group has members.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, TypeAlias, TypeVar

from blumfeld.client.admin.share_groups import positions
from blumfeld.client.admin.streams_groups import topics_of
from blumfeld.client.consumer.consumer import EARLIEST, LATEST, Consumer
from blumfeld.client.consumer.time_lookup import first_offsets_at
from blumfeld.client.errors import ClientError, RequestFailed, check, naming_changes
from blumfeld.client.groups import SHARE, STREAMS, Groups
from blumfeld.env.printable import counted
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.alter_share_group_offsets import AlterShareGroupOffsetsRequest
from blumfeld.protocol.messages.delete_groups import DeleteGroupsRequest
from blumfeld.protocol.messages.delete_share_group_offsets import DeleteShareGroupOffsetsRequest
from blumfeld.protocol.messages.offset_commit import OffsetCommitRequest
from blumfeld.protocol.messages.offset_delete import OffsetDeleteRequest
from blumfeld.protocol.offsets import consumer_lag
from blumfeld.protocol.versions import OFFSET_COMMIT_TOPIC_ID_VERSION

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.protocol.schema import R, Request

T = TypeVar("T")

_GROUP_NOT_EMPTY_ERRORS: Final = {ErrorCode.NON_EMPTY_GROUP, ErrorCode.UNKNOWN_MEMBER_ID}


@dataclass(frozen=True, slots=True)
class AtTime:
    """An offset reset strategy that selects the first record at or after a timestamp.

    The timestamp may also be EARLIEST or LATEST. A partition without such a record is reset to its end offset.
    """

    timestamp_ms: int


@dataclass(frozen=True, slots=True)
class AtOffset:
    """An offset reset strategy that sets every partition to the same offset."""

    offset: int


@dataclass(frozen=True, slots=True)
class ShiftedBy:
    """An offset reset strategy that adds a positive or negative number to the committed offset."""

    records: int


@dataclass(frozen=True, slots=True)
class AsCommitted:
    """An offset reset strategy that keeps the committed offset.

    A partition without a committed offset is reset to its end offset.
    """


@dataclass(frozen=True, slots=True)
class AsSaved:
    """An offset reset strategy that gives each (topic, partition) its own offset, and leaves out other partitions."""

    offsets: Mapping[tuple[str, int], int]

    def partitions(self, selection: PartitionSelection | None) -> PartitionSelection:
        """Return the saved partitions within `selection`. Raise ValueError if it names one that is not saved."""
        saved: dict[str, list[int]] = {}
        for topic, partition in sorted(self.offsets):
            saved.setdefault(topic, []).append(partition)
        for topic, partitions in (selection or {}).items():
            if topic not in saved or not set(partitions or ()) <= set(saved[topic]):
                raise ValueError(f"the file lacks offsets for the selected partitions of {topic}: change --topic")
        return saved if selection is None else {topic: chosen or saved[topic] for topic, chosen in selection.items()}


ResetTarget: TypeAlias = AtTime | AtOffset | ShiftedBy | AsCommitted | AsSaved
PartitionSelection: TypeAlias = Mapping[str, Sequence[int] | None]
"""Partition indexes by topic. None selects all partitions of the topic."""


def is_selected(selection: PartitionSelection, topic: str, partition: int) -> bool:
    """Return whether a selection contains a partition."""
    partitions = selection.get(topic, ())
    return partitions is None or partition in partitions


def parse_topic_partitions(text: str) -> tuple[str, list[int] | None]:
    """Parse `orders` or `orders:0,2` into a topic and its partitions. Raise ValueError if the text is invalid."""
    topic, colon, partitions = text.partition(":")
    if not topic or (colon and not re.fullmatch(r"\d{1,9}(,\d{1,9})*", partitions)):
        raise ValueError(f"invalid topic {text!r}: expected TOPIC or TOPIC:0,2")
    return topic, sorted({int(part) for part in partitions.split(",")}) if colon else None


@dataclass(frozen=True, slots=True)
class OffsetReset:
    """A planned offset reset for one partition. `committed` is -1 if the group has no committed offset."""

    topic: str
    partition: int
    committed: int
    offset: int
    """The new offset, between the log start offset and the end offset."""
    end: int
    start: int = 0
    """The log start offset."""
    requested: int | None = None
    """The offset that the strategy selected, which can be outside the log."""

    @property
    def skipped(self) -> range:
        """The uncommitted offsets that the reset moves the group past."""
        return range(max(self.committed, self.start), self.offset)

    @property
    def warning(self) -> str:
        """A sentence that explains why the new offset is not the requested one, or an empty string if it is."""
        if self.requested is None or self.requested == self.offset:
            return ""
        limit = "log start offset" if self.requested < self.offset else "end offset"
        return f"{self.topic}-{self.partition} has no offset {self.requested}, so its {limit} {self.offset} is used."

    @property
    def lag(self) -> int:
        """The group's lag after the reset, in records."""
        return consumer_lag(self.offset, self.end) or 0


class GroupNotEmpty(ClientError):
    """Raised when an operation requires an empty group, but the group has active members."""

    def __init__(self, group_id: str, count: int = 0) -> None:
        members_text = counted(count, "member") if count else "members"
        super().__init__(
            f"group {group_id} has {members_text} and must be inactive for this operation: stop its consumers first"
        )


class GroupOffsets:
    """Offset administration for one group. `kind` is the group type, or empty if the group does not exist yet."""

    def __init__(self, cluster: ClusterClient, group_id: str, kind: str) -> None:
        self._cluster = cluster
        self._group_id = group_id
        self._kind = kind

    async def check_empty(self) -> None:
        """Raise GroupNotEmpty if the group has members."""
        if self._kind and (members := (await Groups(self._cluster).members(self._group_id)).assigned):
            raise GroupNotEmpty(self._group_id, len(members))

    async def plan(self, target: ResetTarget, selection: PartitionSelection | None = None) -> list[OffsetReset]:
        """Compute the new offsets of an offset reset, without committing them.

        If `selection` is None, the reset covers all partitions in which the group has offsets.

        For a streams group, only input topics are reset; repartition topics are not reprocessed.

        Raises:
            ValueError: A partition does not exist, a topic is not an input of the streams group, or `target` is
                `ShiftedBy` and a partition has no committed offset.
        """
        current_offsets = await self.current_offsets()
        if isinstance(target, AsSaved):
            selection = target.partitions(selection)
        if selection is None:
            topics = sorted({topic for topic, _ in current_offsets})
            selection = {topic: sorted(p for t, p in current_offsets if t == topic) for topic in topics}
        elif self._kind == STREAMS and (unknown_topics := selection.keys() - {topic for topic, _ in current_offsets}):
            raise ValueError(
                f"streams group {self._group_id} has no offsets for input topic(s) {', '.join(sorted(unknown_topics))}"
            )
        consumer, resets = Consumer(self._cluster), []
        for topic, partitions in selection.items():
            starts = await consumer.offsets(topic, partitions, EARLIEST)
            ends = await consumer.offsets(topic, partitions, LATEST)
            offsets_at_time = dict[int, int]()
            if isinstance(target, AtTime):
                offsets_at_time = await first_offsets_at(self._cluster, topic, ends, target.timestamp_ms)
            for partition in sorted(starts):
                committed, end = current_offsets.get((topic, partition), -1), ends[partition]
                match target:
                    case AtTime():
                        offset = offsets_at_time[partition]
                    case AtOffset(offset):
                        pass
                    case ShiftedBy(records):
                        if committed < 0:
                            raise ValueError(
                                f"cannot shift {topic}-{partition}: group {self._group_id} has no committed offset"
                            )
                        offset = committed + records
                    case AsCommitted():
                        offset = committed if committed >= 0 else end
                    case AsSaved(saved):
                        offset = saved[topic, partition]
                within_log = min(max(offset, starts[partition]), end)
                resets.append(OffsetReset(topic, partition, committed, within_log, end, starts[partition], offset))
        return resets

    async def current_offsets(self) -> dict[tuple[str, int], int]:
        """Return the offsets that a reset covers by default. A share group has -1 where it has not started."""
        if self._kind == SHARE:
            return {(p.topic, p.partition): p.start for p in await positions(self._cluster, self._group_id)}
        committed = await Groups(self._cluster).committed(self._group_id)
        if self._kind == STREAMS:
            source_topics = (await topics_of(self._cluster, self._group_id)).sources
            return {
                topic_partition: offset
                for topic_partition, offset in committed.items()
                if topic_partition[0] in source_topics
            }
        return committed

    async def reset(self, resets: Sequence[OffsetReset]) -> None:
        """Commit the planned offsets. Raise GroupNotEmpty if a member has joined in the meantime."""
        by_topic: dict[str, list[OffsetReset]] = {}
        for reset in resets:
            by_topic.setdefault(reset.topic, []).append(reset)
        await self._change_inactive_group(self._alter_share_offsets if self._kind == SHARE else self._commit, by_topic)

    async def _commit(self, resets: Mapping[str, list[OffsetReset]]) -> None:
        topic_type = OffsetCommitRequest.Topic
        topics = [
            topic_type(
                name=topic,
                partitions=[
                    topic_type.Partition(partition_index=m.partition, committed_offset=m.offset, committed_metadata="")
                    for m in topic_resets
                ],
            )
            for topic, topic_resets in resets.items()
        ]
        request = OffsetCommitRequest(group_id=self._group_id, member_id="", topics=topics)
        response = await self._send_to_coordinator(request, max_version=OFFSET_COMMIT_TOPIC_ID_VERSION - 1)
        self._check_parts(
            "reset",
            [
                (f"offset of {topic.name}-{each.partition_index}", each.error_code, None)
                for topic in response.topics
                for each in topic.partitions
            ],
        )

    async def _alter_share_offsets(self, resets: Mapping[str, list[OffsetReset]]) -> None:
        topic_type = AlterShareGroupOffsetsRequest.Topic
        topics = [
            topic_type(
                topic_name=topic,
                partitions=[
                    topic_type.Partition(partition_index=m.partition, start_offset=m.offset) for m in topic_resets
                ],
            )
            for topic, topic_resets in resets.items()
        ]
        response = await self._send_to_coordinator(
            AlterShareGroupOffsetsRequest(group_id=self._group_id, topics=topics)
        )
        check(response.error_code, f"group {self._group_id}", response.error_message)
        self._check_parts(
            "reset",
            [
                (f"offset of {topic.topic_name}-{each.partition_index}", each.error_code, each.error_message)
                for topic in response.responses
                for each in topic.partitions
            ],
        )

    def _check_parts(self, verb: str, results: Sequence[tuple[str, int, str | None]]) -> None:
        """Raise the first error in (subject, code, message) results. It names the parts that the broker has applied."""
        with naming_changes(f"{verb} in group {self._group_id}") as done:
            done += [subject for subject, code, _ in results if code == ErrorCode.NONE]
            for subject, code, message in results:
                check(code, subject, message)

    async def topics_with_offsets(self, selection: PartitionSelection) -> list[str]:
        """Return the selected topics in whose selected partitions the group has an offset."""
        is_share = self._kind == SHARE
        offsets = await (self.current_offsets() if is_share else Groups(self._cluster).committed(self._group_id))
        return sorted({topic for topic, partition in offsets if is_selected(selection, topic, partition)})

    async def delete_offsets(self, selection: PartitionSelection) -> None:
        """Delete the group's offsets for the given partitions.

        The offsets of a share group can be deleted only for whole topics.
        """
        await self._change_inactive_group(
            self._delete_share_offsets if self._kind == SHARE else self._delete_offsets, selection
        )

    async def _delete_offsets(self, selection: PartitionSelection) -> None:
        current_offsets = await Groups(self._cluster).committed(self._group_id)
        topic_type = OffsetDeleteRequest.Topic
        topics = []
        for topic, partitions in selection.items():
            chosen = partitions if partitions is not None else sorted(p for t, p in current_offsets if t == topic)
            indexes = [topic_type.Partition(partition_index=partition) for partition in chosen]
            topics.append(topic_type(name=topic, partitions=indexes))
        response = await self._send_to_coordinator(OffsetDeleteRequest(group_id=self._group_id, topics=topics))
        check(response.error_code, f"group {self._group_id}")
        self._check_parts(
            "deleted",
            [
                (f"offset of {result.name}-{each.partition_index}", each.error_code, None)
                for result in response.topics
                for each in result.partitions
            ],
        )

    async def _delete_share_offsets(self, selection: PartitionSelection) -> None:
        if parts := [topic for topic, partitions in selection.items() if partitions is not None]:
            raise ValueError(
                f"share group offsets can only be deleted for whole topics: specify {', '.join(parts)} without "
                "partitions"
            )
        topics = [DeleteShareGroupOffsetsRequest.Topic(topic_name=topic) for topic in selection]
        response = await self._send_to_coordinator(
            DeleteShareGroupOffsetsRequest(group_id=self._group_id, topics=topics)
        )
        check(response.error_code, f"group {self._group_id}", response.error_message)
        self._check_parts(
            "deleted the offsets",
            [(f"topic {each.topic_name}", each.error_code, each.error_message) for each in response.responses],
        )
        if topics and not response.responses:  # The broker lists no topics if the group has never had share state.
            name = topics[0].topic_name
            check((await self._cluster.metadata([name])).topics[0].error_code, f"topic {name}")
            cause = "There is no offset information to delete."
            raise RequestFailed(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"topic {name}", cause)

    async def delete(self) -> None:
        """Delete the group and all its offsets. Raise GroupNotEmpty if the group has members."""
        await self._change_inactive_group(self._delete, None)

    async def _delete(self, _: None) -> None:
        result = (await self._send_to_coordinator(DeleteGroupsRequest(groups_names=[self._group_id]))).results[0]
        check(result.error_code, f"group {self._group_id}", result.error_message)

    async def _send_to_coordinator(self, request: Request[R], max_version: int | None = None) -> R:
        node = await self._cluster.coordinator(self._group_id)
        return await self._cluster.broker(node, request, max_version=max_version)

    async def _change_inactive_group(self, change: Callable[[T], Awaitable[None]], argument: T) -> None:
        try:
            await self._cluster.retry(lambda: change(argument))
        except RequestFailed as error:
            if error.code in _GROUP_NOT_EMPTY_ERRORS:
                raise GroupNotEmpty(self._group_id) from error
            raise
