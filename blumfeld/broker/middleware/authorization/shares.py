"""Authorization guards for ShareFetch, ShareAcknowledge and the inter-broker share state APIs."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from blumfeld.protocol.errors import ErrorCode
from blumfeld.security.acls import Operation, ResourceType

if TYPE_CHECKING:
    from blumfeld.broker.middleware.authorization.authorized_request import Asking


def _as_member(asking: Asking) -> Any:
    """Require READ on the group. The handler checks READ on each topic in the share session."""
    group_id = asking.request.group_id
    if group_id is None or asking.may(Operation.READ, ResourceType.GROUP, group_id):
        return asking.handle()
    return asking.refuse(ErrorCode.GROUP_AUTHORIZATION_FAILED)


share_fetch = share_acknowledge = _as_member


def _as_broker(asking: Asking) -> Any:
    """Require CLUSTER_ACTION on the cluster."""
    if asking.may_with_cluster(Operation.CLUSTER_ACTION):
        return asking.handle()
    error = ErrorCode.CLUSTER_AUTHORIZATION_FAILED
    answer: Any = type(asking.request).RESPONSE
    part = answer.Topic
    return answer(
        results=[
            part(
                topic_id=topic.topic_id,
                partitions=[
                    part.Partition(partition=p.partition, error_code=error, error_message=error.text)
                    for p in topic.partitions
                ],
            )
            for topic in asking.request.topics
        ]
    )


initialize_share_group_state = _as_broker
read_share_group_state = _as_broker
write_share_group_state = _as_broker
delete_share_group_state = _as_broker
read_share_group_state_summary = _as_broker
