"""Tests for StreamsGroupDescribe."""

from __future__ import annotations

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.streams_group_describe import StreamsGroupDescribeRequest
from blumfeld.protocol.messages.streams_group_heartbeat import StreamsGroupHeartbeatRequest
from blumfeld.protocol.messages.streams_group_topology_description_update import (
    StreamsGroupTopologyDescriptionUpdateRequest,
)
from tests.broker.api.streams_groups import JOINING, brokers_with_groups
from tests.coordinator.brokers import Brokers


async def test_each_requested_group_is_described_once() -> None:
    async with brokers_with_groups() as brokers:
        brokers.start(1, StreamsGroupHeartbeatRequest(**JOINING), 0)
        pending = StreamsGroupDescribeRequest(group_ids=["g", "g", "h", ""], include_authorized_operations=True)
        known, unknown, nameless = brokers.start(1, pending, 0).groups
        assert (known.group_state, known.group_epoch, known.assignment_epoch) == ("Stable", 2, 2)
        assert known.authorized_operations > 0
        [member] = known.members
        assert member.client_host == "/127.0.0.1"
        assert member.assignment == member.target_assignment
        assert [(t.subtopology_id, t.partitions) for t in member.assignment.active_tasks] == [("0", [0])]
        assert (unknown.error_code, unknown.error_message) == (ErrorCode.GROUP_ID_NOT_FOUND, "Group h not found.")
        assert nameless.error_code == ErrorCode.INVALID_GROUP_ID


async def test_request_is_unsupported_without_the_streams_version_feature() -> None:
    async with Brokers() as brokers:
        pending = StreamsGroupDescribeRequest(group_ids=["g"], include_authorized_operations=False)
        assert brokers.start(1, pending, 0).groups[0].error_code == ErrorCode.UNSUPPORTED_VERSION


async def test_version_1_names_the_assignor_and_has_no_topology_description() -> None:
    async with brokers_with_groups() as brokers:
        offset = StreamsGroupHeartbeatRequest.TaskOffset(subtopology_id="0", partition=0, offset=7)
        joined = brokers.start(1, StreamsGroupHeartbeatRequest(**JOINING, task_offsets=[offset]), 1)
        assert not joined.topology_description_required
        update = StreamsGroupTopologyDescriptionUpdateRequest(group_id="g", member_id="ada", topology_epoch=0)
        assert brokers.start(1, update, 0).error_code == ErrorCode.UNSUPPORTED_VERSION
        request = StreamsGroupDescribeRequest(group_ids=["g", "h"], include_topology_description=True)
        known, unknown = brokers.start(1, request, 1).groups
        assert (known.assignor_name, known.topology_description, known.topology_description_status) == (
            "sticky",
            None,
            1,
        )
        assert [(o.subtopology_id, o.partition, o.offset) for o in known.members[0].task_offsets] == [("0", 0, 7)]
        assert (unknown.assignor_name, unknown.topology_description_status) == (None, 0)
