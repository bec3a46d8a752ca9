"""The handlers of DescribeGroups, ListGroups and DeleteGroups.

The responses show the current in-memory state, including rebalances in progress.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.coordinator.group import records
from blumfeld.coordinator.group.offset_records import offset_tombstone
from blumfeld.coordinator.group.state import DEAD, GroupState
from blumfeld.coordinator.runtime.decision import Completion, Decision, LogRecord, Ticket
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.delete_groups import DeleteGroupsResponse
from blumfeld.protocol.messages.describe_groups import DescribeGroupsResponse
from blumfeld.protocol.messages.list_groups import ListGroupsResponse

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping
    from typing import Any

    from blumfeld.coordinator.group.classic import ClassicGroup
    from blumfeld.coordinator.group.member import Member
    from blumfeld.coordinator.group.modern.group import ModernGroup
    from blumfeld.coordinator.group.offset_store import OffsetStore

CLASSIC_TYPE = "classic"
FIRST_VERSION_WITH_GROUP_ID_NOT_FOUND = 6


def describe_error(group_id: str, error: ErrorCode, message: str | None = None) -> DescribeGroupsResponse.Group:
    """Return the DescribeGroups error result for one group."""
    return DescribeGroupsResponse.Group(
        error_code=error,
        error_message=message,
        group_id=group_id,
        group_state="",
        protocol_type="",
        protocol_data="",
        members=[],
    )


class Overview:
    """The handler that describes, lists and deletes the groups of one `__consumer_offsets` partition."""

    def __init__(
        self, groups: dict[str, ClassicGroup], modern: Mapping[str, ModernGroup[Any]], store: OffsetStore
    ) -> None:
        self._groups = groups
        self._modern = modern
        self._store = store

    def describe(self, group_id: str, version: int) -> DescribeGroupsResponse.Group:
        """Return the DescribeGroups result for a classic group.

        As in Kafka, the protocol and subscriptions are included only if the group is Stable. A group that is missing or
        has another type is reported as Dead.
        """
        group = self._groups.get(group_id)
        if group is None:
            unknown = describe_error(group_id, ErrorCode.NONE)
            unknown.group_state = DEAD
            if version >= FIRST_VERSION_WITH_GROUP_ID_NOT_FOUND:
                unknown.error_code = ErrorCode.GROUP_ID_NOT_FOUND
                problem = "is not a classic group" if group_id in self._modern else "not found"
                unknown.error_message = f"Group {group_id} {problem}."
            return unknown
        is_stable = group.state is GroupState.STABLE
        protocol = group.protocol_name if is_stable else None
        return DescribeGroupsResponse.Group(
            error_code=ErrorCode.NONE,
            group_id=group_id,
            group_state=group.state.value,
            protocol_type=group.protocol_type or "",
            protocol_data=protocol or "",
            members=[_describe_member(member, protocol) for member in group.members.values()],
        )

    def list(self, states: Collection[str], types: Collection[str]) -> Iterator[ListGroupsResponse.Group]:
        """Yield the groups that match the state and type filters of a ListGroups request (KIP-518).

        Matching ignores case, and an empty filter matches every group.
        """
        wanted_states = {state.strip().lower() for state in states}
        wanted_types = {name.lower() for name in types}
        for group in self._all():
            is_wanted = not wanted_types or group.group_type in wanted_types
            if is_wanted and (not wanted_states or group.group_state.lower() in wanted_states):
                yield group

    def _all(self) -> Iterator[ListGroupsResponse.Group]:
        for group in self._groups.values():
            yield ListGroupsResponse.Group(
                group_id=group.group_id,
                protocol_type=group.protocol_type or "",
                group_state=group.state.value,
                group_type=CLASSIC_TYPE,
            )
        for modern in self._modern.values():
            yield ListGroupsResponse.Group(
                group_id=modern.group_id,
                protocol_type=modern.PROTOCOL_TYPE,
                group_state=modern.state,
                group_type=modern.KIND,
            )

    def delete(self, group_ids: Collection[str], ticket: Ticket) -> Decision:
        """Handle a DeleteGroups request, which deletes groups and their offsets (KIP-229).

        A group that is missing or not empty gets an error instead.
        """
        response = DeleteGroupsResponse(results=[])
        to_write: list[LogRecord] = []
        for group_id in group_ids:
            error = self._validate_deletion(group_id)
            if error is ErrorCode.NONE:
                to_write.extend(self.tombstones(group_id))
            response.results.append(DeleteGroupsResponse.Result(group_id=group_id, error_code=error))
        return Decision(to_write, [Completion(ticket, response)], await_commit=True, atomic=False)

    def tombstones(self, group_id: str) -> Iterator[LogRecord]:
        """Yield the tombstones that delete a group and its offsets."""
        offsets = self._store.of_group(group_id)
        for topic, partitions in offsets.items():
            for partition in partitions:
                yield offset_tombstone(group_id, topic, partition)
        for topic, partition in self._store.unstable_partitions(group_id):
            if self._store.get(group_id, topic, partition) is None:
                yield offset_tombstone(group_id, topic, partition)
        modern = self._modern.get(group_id)
        if modern is None:
            yield records.group_tombstone(group_id)
        else:
            yield from modern.tombstones()

    def _validate_deletion(self, group_id: str) -> ErrorCode:
        modern = self._modern.get(group_id)
        if modern is not None:
            return ErrorCode.NONE if modern.is_empty else ErrorCode.NON_EMPTY_GROUP
        group = self._groups.get(group_id)
        if group is None:
            return ErrorCode.GROUP_ID_NOT_FOUND
        return ErrorCode.NONE if group.state is GroupState.EMPTY else ErrorCode.NON_EMPTY_GROUP


def _describe_member(member: Member, protocol: str | None) -> DescribeGroupsResponse.Group.Member:
    return DescribeGroupsResponse.Group.Member(
        member_id=member.member_id,
        group_instance_id=member.instance_id,
        client_id=member.client_id,
        client_host=member.client_host,
        member_metadata=(member.metadata(protocol) or b"") if protocol is not None else b"",
        member_assignment=member.assignment,
    )
