"""Validation of ConsumerGroupHeartbeat requests that does not depend on the group's state."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.coordinator.group.consumer.member import JOINING_EPOCH, LEAVING_EPOCH, STATIC_LEAVING_EPOCH
from blumfeld.coordinator.group.modern.errors import RequestRejected
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from collections.abc import Collection

    from blumfeld.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest

FIRST_VERSION_WITH_CLIENT_MEMBER_IDS = 1


def check(request: ConsumerGroupHeartbeatRequest, version: int, assignors: Collection[str]) -> None:
    """Validate the fields of a ConsumerGroupHeartbeat request. Raise RequestRejected if any is invalid."""
    epoch = request.member_epoch
    has_no_optional_fields = request.instance_id is None and request.rack_id is None and request.server_assignor is None
    if epoch > JOINING_EPOCH and has_no_optional_fields and request.member_id and request.group_id:
        return  # Fast path for a regular heartbeat.
    if version >= FIRST_VERSION_WITH_CLIENT_MEMBER_IDS or epoch > 0 or epoch == LEAVING_EPOCH:
        _check_text(request.member_id, "MemberId")
    _check_text(request.group_id, "GroupId")
    _check_text(request.instance_id, "InstanceId")
    _check_text(request.rack_id, "RackId")
    if epoch == JOINING_EPOCH:
        if request.rebalance_timeout_ms == -1:
            raise _invalid("RebalanceTimeoutMs must be set when a member joins.")
        if request.topic_partitions is None or request.topic_partitions:
            raise _invalid("TopicPartitions must be empty when a member joins.")
        if request.subscribed_topic_names is None and request.subscribed_topic_regex is None:
            raise _invalid("SubscribedTopicNames or SubscribedTopicRegex must be set when a member joins.")
    elif epoch == STATIC_LEAVING_EPOCH and request.instance_id is None:
        raise _invalid("InstanceId must be set when a member leaves temporarily (MemberEpoch -2).")
    elif epoch < STATIC_LEAVING_EPOCH:
        raise _invalid(f"MemberEpoch {epoch} is invalid.")
    if request.server_assignor is not None and request.server_assignor not in assignors:
        raise RequestRejected(
            ErrorCode.UNSUPPORTED_ASSIGNOR,
            f"Server assignor {request.server_assignor} is not supported. The broker supports "
            f"{' and '.join(assignors)}.",
        )


def _check_text(text: str | None, name: str) -> None:
    if text is not None and not text.strip():
        raise _invalid(f"{name} must not be empty.")


def _invalid(message: str) -> RequestRejected:
    return RequestRejected(ErrorCode.INVALID_REQUEST, message)
