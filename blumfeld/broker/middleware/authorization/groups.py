"""Authorization guards for joining, describing and deleting groups.

A member may see the group's offsets and topic names. READ on a topic is checked when its records are fetched.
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
    from blumfeld.broker.middleware.authorization.authorized_request import Asking

_GROUP = ResourceType.GROUP
_REFUSED = ErrorCode.GROUP_AUTHORIZATION_FAILED
_HIDDEN = "The group uses topics that you may not describe."


def find_coordinator(asking: Asking) -> Any:
    """Require DESCRIBE on the group or transactional ID, or CLUSTER_ACTION for a share coordinator."""
    request = asking.request
    key_type, error = request.key_type, _REFUSED
    if key_type == CoordinatorType.GROUP:

        def may(key: str) -> bool:
            return asking.may(Operation.DESCRIBE, _GROUP, key)

    elif key_type == CoordinatorType.TRANSACTION:
        error = ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED

        def may(key: str) -> bool:
            return asking.may(Operation.DESCRIBE, ResourceType.TRANSACTIONAL_ID, key)

    else:
        error = ErrorCode.CLUSTER_AUTHORIZATION_FAILED
        may_all = key_type != CoordinatorType.SHARE or asking.may_with_cluster(Operation.CLUSTER_ACTION)

        def may(key: str) -> bool:
            return may_all

    if asking.context.api_version < FIRST_VERSION_WITH_SEVERAL_KEYS:
        if may(request.key):
            return asking.handle()
        return asking.refuse(error, error_message=error.text, node_id=-1, port=-1)
    answer = FindCoordinatorResponse.Coordinator
    return asking.part_by_part(
        "coordinator_keys",
        "coordinators",
        may,
        lambda key: answer(key=key, node_id=-1, host="", port=-1, error_code=error, error_message=error.text),
    )


# Group membership.


def join_group(asking: Asking) -> Any:
    """Require READ on the group."""
    if asking.may(Operation.READ, _GROUP, asking.request.group_id):
        return asking.handle()
    has_null = asking.context.api_version >= FIRST_VERSION_WITH_NULL_PROTOCOL
    return asking.refuse(_REFUSED, protocol_name=None if has_null else "")


def sync_group(asking: Asking) -> Any:
    """Require READ on the group. A malformed request goes to the handler, which rejects it."""
    request = asking.request
    is_wrong = asking.context.api_version >= FIRST_VERSION_WITH_PROTOCOL and None in (
        request.protocol_type,
        request.protocol_name,
    )
    return asking.handle() if is_wrong else _as_member(asking)


def _as_member(asking: Asking) -> Any:
    """Require READ on the group."""
    if asking.may(Operation.READ, _GROUP, asking.request.group_id):
        return asking.handle()
    return asking.refuse(_REFUSED)


heartbeat = leave_group = _as_member


def _subscribing(asking: Asking) -> Any:
    """Require READ on the group and DESCRIBE on every subscribed topic."""
    names = asking.request.subscribed_topic_names
    return _with_topics(asking, names or ())


consumer_group_heartbeat = share_group_heartbeat = _subscribing


def streams_group_heartbeat(asking: Asking) -> Any:
    """Require READ on the group and DESCRIBE on every topic of the topology.

    The handler checks CREATE before it creates internal topics.
    """
    topology = asking.request.topology
    return _with_topics(asking, () if topology is None else _topics_of(topology.subtopologies))


def _with_topics(asking: Asking, names: Iterable[str]) -> Any:
    if not asking.may(Operation.READ, _GROUP, asking.request.group_id):
        return asking.refuse(_REFUSED)
    if not all(asking.may_with_topic(Operation.DESCRIBE, name) for name in names):
        return asking.refuse(ErrorCode.TOPIC_AUTHORIZATION_FAILED)
    return asking.handle()


def _topics_of(subtopologies: Iterable[Any]) -> Iterator[str]:
    for part in subtopologies:
        yield from part.source_topics
        yield from part.repartition_sink_topics
        yield from (topic.name for topic in part.repartition_source_topics)
        yield from (topic.name for topic in part.state_changelog_topics)


# Group administration.


def list_groups(asking: Asking) -> Any:
    """List all groups with DESCRIBE on the cluster, otherwise only the groups that the client may describe."""
    rules = asking.access.rules
    if rules.allow(Operation.DESCRIBE, ResourceType.CLUSTER, CLUSTER_NAME):
        return asking.handle()

    def visible(response: Any) -> Any:
        response.groups = [g for g in response.groups if rules.allow(Operation.DESCRIBE, _GROUP, g.group_id)]
        return response

    return asking.changed(asking.handle(), visible)


def delete_groups(asking: Asking) -> Any:
    """Require DELETE on each group."""
    return asking.part_by_part(
        "groups_names",
        "results",
        lambda group_id: asking.may(Operation.DELETE, _GROUP, group_id),
        lambda group_id: DeleteGroupsResponse.Result(group_id=group_id, error_code=_REFUSED),
    )


def describe_groups(asking: Asking) -> Any:
    """Require DESCRIBE on each group."""
    return _described(asking, "groups")


def consumer_group_describe(asking: Asking) -> Any:
    """Require DESCRIBE on each group and on the topics in its current and target assignments."""
    return _without_hidden(asking, lambda group: _assigned(group, "assignment", "target_assignment"))


def share_group_describe(asking: Asking) -> Any:
    """Require DESCRIBE on each group and on its assigned topics."""
    return _without_hidden(asking, lambda group: _assigned(group, "assignment"))


def streams_group_describe(asking: Asking) -> Any:
    """Require DESCRIBE on each group and on the topics of its topology."""

    def topics(group: Any) -> Iterable[str]:
        return () if group.topology is None else _topics_of(group.topology.subtopologies or ())

    return _without_hidden(asking, topics)


def _described(asking: Asking, field: str) -> Any:
    answer: Any = type(asking.request).RESPONSE
    return asking.part_by_part(
        field,
        "groups",
        lambda group_id: asking.may(Operation.DESCRIBE, _GROUP, group_id),
        lambda group_id: answer.Group(group_id=group_id, error_code=_REFUSED),
    )


def _without_hidden(asking: Asking, topics_of: Callable[[Any], Iterable[str]]) -> Any:
    answer = _described(asking, "group_ids")
    if asking.access.rules.allow_everywhere(Operation.DESCRIBE, ResourceType.TOPIC):
        return answer

    def shown(group: Any) -> Any:
        if all(map(asking.sees_topic, topics_of(group))):
            return group
        error = ErrorCode.TOPIC_AUTHORIZATION_FAILED
        return type(group)(group_id=group.group_id, error_code=error, error_message=_HIDDEN)

    def visible(response: Any) -> Any:
        response.groups = [shown(group) for group in response.groups]
        return response

    return asking.changed(answer, visible)


def _assigned(group: Any, *fields: str) -> Iterator[str]:
    for member in group.members:
        for field in fields:
            for part in getattr(member, field).topic_partitions:
                yield part.topic_name
