"""ACL checks of ShareFetch, ShareAcknowledge and the inter-broker share state APIs."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from blumfeld.protocol.errors import ErrorCode
from blumfeld.security.acls import Operation, ResourceType

if TYPE_CHECKING:
    from blumfeld.broker.middleware.authorization.authorized_request import AuthorizedRequest
    from blumfeld.protocol.messages.delete_share_group_state import DeleteShareGroupStateRequest
    from blumfeld.protocol.messages.initialize_share_group_state import InitializeShareGroupStateRequest
    from blumfeld.protocol.messages.read_share_group_state import ReadShareGroupStateRequest
    from blumfeld.protocol.messages.read_share_group_state_summary import ReadShareGroupStateSummaryRequest
    from blumfeld.protocol.messages.share_acknowledge import ShareAcknowledgeRequest
    from blumfeld.protocol.messages.share_fetch import ShareFetchRequest
    from blumfeld.protocol.messages.write_share_group_state import WriteShareGroupStateRequest

    _StateRequest = (
        InitializeShareGroupStateRequest
        | ReadShareGroupStateRequest
        | WriteShareGroupStateRequest
        | DeleteShareGroupStateRequest
        | ReadShareGroupStateSummaryRequest
    )


def _as_member(call: AuthorizedRequest[ShareFetchRequest | ShareAcknowledgeRequest]) -> Any:
    """Authorize a ShareFetch or ShareAcknowledge request, which requires READ on the group.

    The handler checks READ on each topic in the share session.
    """
    group_id = call.request.group_id
    if group_id is None or call.may(Operation.READ, ResourceType.GROUP, group_id):
        return call.handle()
    return call.deny(ErrorCode.GROUP_AUTHORIZATION_FAILED)


share_fetch = share_acknowledge = _as_member


def _as_broker(call: AuthorizedRequest[_StateRequest]) -> Any:
    """Authorize a share group state request, which requires CLUSTER_ACTION on the cluster."""
    if call.may_on_cluster(Operation.CLUSTER_ACTION):
        return call.handle()
    error = ErrorCode.CLUSTER_AUTHORIZATION_FAILED
    result_type: Any = type(call.request).RESPONSE
    part = result_type.Topic
    return result_type(
        results=[
            part(
                topic_id=topic.topic_id,
                partitions=[
                    part.Partition(partition=p.partition, error_code=error, error_message=error.text)
                    for p in topic.partitions
                ],
            )
            for topic in call.request.topics
        ]
    )


initialize_share_group_state = _as_broker
read_share_group_state = _as_broker
write_share_group_state = _as_broker
delete_share_group_state = _as_broker
read_share_group_state_summary = _as_broker
