"""Describe the members and assignments of a group of any type, and remove members."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeAlias

from blumfeld.client.consumer.classic_state import assigned_in
from blumfeld.client.errors import RequestFailed, UnsupportedByPeer, check
from blumfeld.client.groups import CLASSIC, SHARE, STREAMS
from blumfeld.protocol.errors import ErrorCode, ProtocolError
from blumfeld.protocol.messages.consumer_group_describe import ConsumerGroupDescribeRequest
from blumfeld.protocol.messages.describe_groups import DescribeGroupsRequest
from blumfeld.protocol.messages.leave_group import LeaveGroupRequest
from blumfeld.protocol.messages.share_group_describe import ShareGroupDescribeRequest
from blumfeld.protocol.messages.streams_group_describe import StreamsGroupDescribeRequest

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.protocol.messages.streams_group_describe import StreamsGroupDescribeResponse

CONSUMER: Final = "consumer"
"""Both the group type of KIP-848 groups and the protocol type of classic consumer groups."""
_NOT_HERE: Final = {ErrorCode.GROUP_ID_NOT_FOUND, ErrorCode.UNSUPPORTED_VERSION}

Partition: TypeAlias = tuple[str, int]


class Member(NamedTuple):
    """A group member and its current assignment."""

    id: str
    instance_id: str | None
    """The `group.instance.id` of a static member."""
    client_id: str
    host: str
    has: tuple[Partition, ...]
    """The partitions that are currently assigned to the member."""
    is_settled: bool = True
    """Whether the current assignment equals the target assignment."""


class Group(NamedTuple):
    """A group as described by its coordinator."""

    id: str
    kind: str
    """The group type, as reported by ListGroups."""
    state: str
    assignor: str
    """The name of the partition assignor; for a classic group, the selected protocol."""
    coordinator: int
    members: tuple[Member, ...]


_Describe: TypeAlias = "Callable[[ClusterClient, int, str], Awaitable[Group | None]]"


async def group(cluster: ClusterClient, group_id: str) -> Group:
    """Describe a group and its members. Raise RequestFailed if the group does not exist."""

    async def attempt() -> Group:
        node = await cluster.coordinator(group_id)
        for describe in _KINDS:
            try:
                found = await describe(cluster, node, group_id)
            except UnsupportedByPeer:
                continue
            if found is not None:
                return found
        raise RequestFailed(ErrorCode.GROUP_ID_NOT_FOUND, f"group {group_id}")

    return await cluster.retry(attempt)


async def remove_member(cluster: ClusterClient, group_id: str, member: Member) -> None:
    """Remove a member from a classic or consumer group. A member that is still running rejoins."""
    leaver = LeaveGroupRequest.Member(
        member_id="" if member.instance_id else member.id,
        group_instance_id=member.instance_id,
        reason="removed by an administrator",
    )

    async def attempt() -> None:
        node = await cluster.coordinator(group_id)
        answer = await cluster.broker(node, LeaveGroupRequest(group_id=group_id, members=[leaver]))
        for code in (answer.error_code, *(each.error_code for each in answer.members)):
            check(code, f"member {member.instance_id or member.id} of group {group_id}")

    await cluster.retry(attempt)


async def _classic(cluster: ClusterClient, node: int, group_id: str) -> Group | None:
    found = (await cluster.broker(node, DescribeGroupsRequest(groups=[group_id]))).groups[0]
    # Kafka 3.8 and older report a missing group as Dead.
    if not _is_here(found, group_id) or found.group_state == "Dead":
        return None

    def has(assignment: bytes) -> tuple[Partition, ...]:
        if found.protocol_type != CONSUMER:
            return ()
        try:
            return tuple(sorted(assigned_in(assignment)))
        except ProtocolError:  # The assignment is opaque to the broker and may be malformed.
            return ()

    members = tuple(
        Member(m.member_id, m.group_instance_id, m.client_id, _host(m), has(m.member_assignment)) for m in found.members
    )
    return Group(group_id, CLASSIC, found.group_state, found.protocol_data, node, members)


async def _consumer(cluster: ClusterClient, node: int, group_id: str) -> Group | None:
    found = await _newer(cluster, node, group_id, ConsumerGroupDescribeRequest)
    if found is None:
        return None
    members = tuple(
        Member(
            m.member_id,
            m.instance_id,
            m.client_id,
            _host(m),
            _listed(m.assignment),
            _listed(m.assignment) == _listed(m.target_assignment),
        )
        for m in found.members
    )
    return Group(group_id, CONSUMER, found.group_state, found.assignor_name, node, members)


async def _share(cluster: ClusterClient, node: int, group_id: str) -> Group | None:
    found = await _newer(cluster, node, group_id, ShareGroupDescribeRequest)
    if found is None:
        return None
    members = tuple(Member(m.member_id, None, m.client_id, _host(m), _listed(m.assignment)) for m in found.members)
    return Group(group_id, SHARE, found.group_state, found.assignor_name, node, members)


async def _streams(cluster: ClusterClient, node: int, group_id: str) -> Group | None:
    """Describe a streams group. A member's partitions are the source partitions of its active tasks."""
    found: StreamsGroupDescribeResponse.Group | None
    found = await _newer(cluster, node, group_id, StreamsGroupDescribeRequest)
    if found is None:
        return None
    read = {
        part.subtopology_id: [*part.source_topics, *(info.name for info in part.repartition_source_topics)]
        for part in ((found.topology and found.topology.subtopologies) or ())
    }

    def partitions(tasks: Iterable[Any]) -> tuple[Partition, ...]:
        return tuple(
            sorted((topic, p) for some in tasks for topic in read.get(some.subtopology_id, ()) for p in some.partitions)
        )

    members = tuple(
        Member(
            m.member_id,
            m.instance_id,
            m.client_id,
            _host(m),
            partitions(m.assignment.active_tasks),
            partitions(m.assignment.active_tasks) == partitions(m.target_assignment.active_tasks),
        )
        for m in found.members
    )
    return Group(group_id, STREAMS, found.group_state, "", node, members)


_KINDS: Final[tuple[_Describe, ...]] = (_classic, _consumer, _share, _streams)


async def _newer(cluster: ClusterClient, node: int, group_id: str, kind: Any) -> Any:
    request = kind(group_ids=[group_id], include_authorized_operations=False)
    found = (await cluster.broker(node, request)).groups[0]
    return found if _is_here(found, group_id) else None


def _is_here(found: Any, group_id: str) -> bool:
    if found.error_code in _NOT_HERE:
        return False
    check(found.error_code, f"group {group_id}", found.error_message)
    return True


def _host(member: Any) -> str:
    """Return the member's host without the leading slash that Java adds to addresses."""
    return str(member.client_host).removeprefix("/")


def _listed(assignment: Any) -> tuple[Partition, ...]:
    return tuple(sorted((entry.topic_name, p) for entry in assignment.topic_partitions for p in entry.partitions))
