"""ACL checks of the APIs that join, describe and delete groups.

Group membership does not require READ on the group's topics, although a member can see the group's offsets and topic
names. READ on a topic is checked when the topic's records are fetched.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING, Any

from blumfeld.broker.api.find_coordinator import FIRST_VERSION_WITH_SEVERAL_KEYS, CoordinatorType
from blumfeld.broker.api.join_group import FIRST_VERSION_WITH_NULL_PROTOCOL
from blumfeld.broker.api.sync_group import FIRST_VERSION_WITH_PROTOCOL
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.delete_groups import DeleteGroupsResponse
from blumfeld.protocol.messages.find_coordinator import FindCoordinatorResponse
from blumfeld.security.acls import CLUSTER_NAME, Operation, ResourceType

if TYPE_CHECKING:
    from blumfeld.broker.middleware.authorization.authorized_request import AuthorizedRequest
    from blumfeld.protocol.messages.consumer_group_describe import (
        ConsumerGroupDescribeRequest,
        ConsumerGroupDescribeResponse,
    )
    from blumfeld.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
    from blumfeld.protocol.messages.delete_groups import DeleteGroupsRequest
    from blumfeld.protocol.messages.describe_groups import DescribeGroupsRequest, DescribeGroupsResponse
    from blumfeld.protocol.messages.find_coordinator import FindCoordinatorRequest
    from blumfeld.protocol.messages.heartbeat import HeartbeatRequest
    from blumfeld.protocol.messages.join_group import JoinGroupRequest
    from blumfeld.protocol.messages.leave_group import LeaveGroupRequest
    from blumfeld.protocol.messages.list_groups import ListGroupsRequest, ListGroupsResponse
    from blumfeld.protocol.messages.share_group_describe import ShareGroupDescribeRequest, ShareGroupDescribeResponse
    from blumfeld.protocol.messages.share_group_heartbeat import ShareGroupHeartbeatRequest
    from blumfeld.protocol.messages.streams_group_describe import (
        StreamsGroupDescribeRequest,
        StreamsGroupDescribeResponse,
    )
    from blumfeld.protocol.messages.streams_group_heartbeat import StreamsGroupHeartbeatRequest
    from blumfeld.protocol.messages.streams_group_topology_description_update import (
        StreamsGroupTopologyDescriptionUpdateRequest,
    )
    from blumfeld.protocol.messages.sync_group import SyncGroupRequest
    from blumfeld.protocol.schema import Request

    _Subtopology = (
        StreamsGroupHeartbeatRequest.Topology.Subtopology | StreamsGroupDescribeResponse.Group.Topology.Subtopology
    )
    _Described = ConsumerGroupDescribeResponse | ShareGroupDescribeResponse | StreamsGroupDescribeResponse
    _Group = ConsumerGroupDescribeResponse.Group | ShareGroupDescribeResponse.Group | StreamsGroupDescribeResponse.Group

_GROUP = ResourceType.GROUP
_DENIED = ErrorCode.GROUP_AUTHORIZATION_FAILED
_HIDDEN = "The group uses topics that the client is not authorized to describe."


def find_coordinator(call: AuthorizedRequest[FindCoordinatorRequest]) -> Any:
    """Authorize a FindCoordinator request, which requires DESCRIBE on the group or transactional ID.

    Looking up a share coordinator requires CLUSTER_ACTION instead.
    """
    request = call.request
    key_type, error = request.key_type, _DENIED
    if key_type == CoordinatorType.GROUP:

        def is_allowed(key: str) -> bool:
            return call.may(Operation.DESCRIBE, _GROUP, key)

    elif key_type == CoordinatorType.TRANSACTION:
        error = ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED

        def is_allowed(key: str) -> bool:
            return call.may(Operation.DESCRIBE, ResourceType.TRANSACTIONAL_ID, key)

    else:
        error = ErrorCode.CLUSTER_AUTHORIZATION_FAILED
        may_all = key_type != CoordinatorType.SHARE or call.may_on_cluster(Operation.CLUSTER_ACTION)

        def is_allowed(key: str) -> bool:
            return may_all

    if call.context.api_version < FIRST_VERSION_WITH_SEVERAL_KEYS:
        if is_allowed(request.key):
            return call.handle()
        return call.deny(error, error_message=error.text, node_id=-1, port=-1)
    result_type = FindCoordinatorResponse.Coordinator
    return call.handle_authorized_parts(
        call.request.coordinator_keys,
        lambda response: response.coordinators,
        is_allowed,
        lambda key: result_type(key=key, node_id=-1, host="", port=-1, error_code=error, error_message=error.text),
    )


# Group membership.


def join_group(call: AuthorizedRequest[JoinGroupRequest]) -> Any:
    """Authorize a JoinGroup request, which requires READ on the group."""
    if call.may(Operation.READ, _GROUP, call.request.group_id):
        return call.handle()
    has_null = call.context.api_version >= FIRST_VERSION_WITH_NULL_PROTOCOL
    return call.deny(_DENIED, protocol_name=None if has_null else "")


def sync_group(call: AuthorizedRequest[SyncGroupRequest]) -> Any:
    """Authorize a SyncGroup request, which requires READ on the group.

    A malformed request is passed unchecked to the handler, which rejects it.
    """
    request = call.request
    is_malformed = call.context.api_version >= FIRST_VERSION_WITH_PROTOCOL and None in (
        request.protocol_type,
        request.protocol_name,
    )
    return call.handle() if is_malformed else _as_member(call)


def _as_member(
    call: AuthorizedRequest[
        SyncGroupRequest | HeartbeatRequest | LeaveGroupRequest | StreamsGroupTopologyDescriptionUpdateRequest
    ],
) -> Any:
    """Authorize a group member's request, which requires READ on the group."""
    if call.may(Operation.READ, _GROUP, call.request.group_id):
        return call.handle()
    return call.deny(_DENIED)


heartbeat = leave_group = streams_group_topology_description_update = _as_member


def _subscribing(call: AuthorizedRequest[ConsumerGroupHeartbeatRequest | ShareGroupHeartbeatRequest]) -> Any:
    """Authorize a heartbeat, which requires READ on the group and DESCRIBE on every subscribed topic."""
    names = call.request.subscribed_topic_names
    return _with_topics(call, names or ())


consumer_group_heartbeat = share_group_heartbeat = _subscribing


def streams_group_heartbeat(call: AuthorizedRequest[StreamsGroupHeartbeatRequest]) -> Any:
    """Authorize a StreamsGroupHeartbeat request.

    It requires READ on the group and DESCRIBE on every topic of the topology. The handler checks CREATE before it
    creates internal topics.
    """
    topology = call.request.topology
    return _with_topics(call, () if topology is None else _topics_of(topology.subtopologies))


def _with_topics(
    call: AuthorizedRequest[ConsumerGroupHeartbeatRequest | ShareGroupHeartbeatRequest | StreamsGroupHeartbeatRequest],
    names: Iterable[str],
) -> Any:
    if not call.may(Operation.READ, _GROUP, call.request.group_id):
        return call.deny(_DENIED)
    if not all(call.may_on_topic(Operation.DESCRIBE, name) for name in names):
        return call.deny(ErrorCode.TOPIC_AUTHORIZATION_FAILED)
    return call.handle()


def _topics_of(subtopologies: Iterable[_Subtopology]) -> Iterator[str]:
    for part in subtopologies:
        yield from part.source_topics
        yield from part.repartition_sink_topics
        yield from (topic.name for topic in part.repartition_source_topics)
        yield from (topic.name for topic in part.state_changelog_topics)


# Group administration.


def list_groups(call: AuthorizedRequest[ListGroupsRequest]) -> Any:
    """List the groups that the client may describe.

    A client with DESCRIBE on the cluster sees all groups.
    """
    rules = call.access.rules
    if rules.allows(Operation.DESCRIBE, ResourceType.CLUSTER, CLUSTER_NAME):
        return call.handle()

    def filter_visible(response: ListGroupsResponse) -> ListGroupsResponse:
        response.groups = [g for g in response.groups if rules.allows(Operation.DESCRIBE, _GROUP, g.group_id)]
        return response

    return call.map_response(call.handle(), filter_visible)


def delete_groups(call: AuthorizedRequest[DeleteGroupsRequest]) -> Any:
    """Authorize a DeleteGroups request, which requires DELETE on each group."""
    return call.handle_authorized_parts(
        call.request.groups_names,
        lambda response: response.results,
        lambda group_id: call.may(Operation.DELETE, _GROUP, group_id),
        lambda group_id: DeleteGroupsResponse.Result(group_id=group_id, error_code=_DENIED),
    )


def describe_groups(call: AuthorizedRequest[DescribeGroupsRequest]) -> Any:
    """Authorize a DescribeGroups request, which requires DESCRIBE on each group."""
    return _authorize_describe(call, call.request.groups)


def consumer_group_describe(call: AuthorizedRequest[ConsumerGroupDescribeRequest]) -> Any:
    """Authorize a ConsumerGroupDescribe request.

    It requires DESCRIBE on each group and on the topics in the group's current and target assignments.
    """

    def topics(group: ConsumerGroupDescribeResponse.Group) -> Iterable[str]:
        assignments = (each for member in group.members for each in (member.assignment, member.target_assignment))
        return (part.topic_name for assignment in assignments for part in assignment.topic_partitions)

    return _hide_unauthorized_topics(call, topics)


def share_group_describe(call: AuthorizedRequest[ShareGroupDescribeRequest]) -> Any:
    """Authorize a ShareGroupDescribe request, which requires DESCRIBE on each group and its topics."""

    def topics(group: ShareGroupDescribeResponse.Group) -> Iterable[str]:
        return (part.topic_name for member in group.members for part in member.assignment.topic_partitions)

    return _hide_unauthorized_topics(call, topics)


def streams_group_describe(call: AuthorizedRequest[StreamsGroupDescribeRequest]) -> Any:
    """Authorize a StreamsGroupDescribe request, which requires DESCRIBE on each group and its topics."""

    def topics(group: StreamsGroupDescribeResponse.Group) -> Iterable[str]:
        return () if group.topology is None else _topics_of(group.topology.subtopologies or ())

    return _hide_unauthorized_topics(call, topics)


def _authorize_describe(
    call: AuthorizedRequest[Request[DescribeGroupsResponse | _Described]], group_ids: list[str]
) -> Any:
    result_type: Any = type(call.request).RESPONSE
    return call.handle_authorized_parts(
        group_ids,
        lambda response: response.groups,
        lambda group_id: call.may(Operation.DESCRIBE, _GROUP, group_id),
        lambda group_id: result_type.Group(group_id=group_id, error_code=_DENIED),
    )


def _hide_unauthorized_topics(
    call: AuthorizedRequest[ConsumerGroupDescribeRequest | ShareGroupDescribeRequest | StreamsGroupDescribeRequest],
    topics_of: Callable[[Any], Iterable[str]],
) -> Any:
    reply = _authorize_describe(call, call.request.group_ids)
    if call.access.rules.allows_all(Operation.DESCRIBE, ResourceType.TOPIC):
        return reply

    def shown(group: _Group) -> Any:
        if all(map(call.is_topic_visible, topics_of(group))):
            return group
        error = ErrorCode.TOPIC_AUTHORIZATION_FAILED
        result_type: Any = type(group)
        return result_type(group_id=group.group_id, error_code=error, error_message=_HIDDEN)

    def filter_visible(response: _Described) -> _Described:
        response.groups = [shown(group) for group in response.groups]
        return response

    described: AuthorizedRequest[Request[_Described]] = call
    return described.map_response(reply, filter_visible)
