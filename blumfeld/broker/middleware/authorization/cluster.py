"""Guards of what is asked about the cluster as a whole: its topics, configs, disks, users."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from blumfeld.cluster.metadata.configs import ConfigResourceType
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.describe_configs import DescribeConfigsResponse
from blumfeld.protocol.messages.incremental_alter_configs import IncrementalAlterConfigsResponse
from blumfeld.security.acls import Operation, ResourceType

if TYPE_CHECKING:
    from collections.abc import Callable

    from blumfeld.broker.middleware.authorization.authorized_request import Asking

_REFUSED = ErrorCode.CLUSTER_AUTHORIZATION_FAILED
_CONFIGS_REFUSED = {
    ConfigResourceType.TOPIC: ErrorCode.TOPIC_AUTHORIZATION_FAILED,
    ConfigResourceType.GROUP: ErrorCode.GROUP_AUTHORIZATION_FAILED,
}


def _answered_for_each(asking: Asking) -> Any:
    """The handler shows to each what they may see. (Who may alter configs decides the controller.)"""
    return asking.handle()


metadata = describe_topic_partitions = describe_cluster = alter_configs = _answered_for_each


def _cluster(operation: Operation) -> Callable[[Asking], Any]:
    """What takes one operation on the cluster."""

    def guard(asking: Asking) -> Any:
        return asking.handle() if asking.may_with_cluster(operation) else asking.refuse(_REFUSED)

    return guard


describe_log_dirs = _cluster(Operation.DESCRIBE)
list_config_resources = _cluster(Operation.DESCRIBE_CONFIGS)


def _with_message(operation: Operation) -> Callable[[Asking], Any]:
    def guard(asking: Asking) -> Any:
        if asking.may_with_cluster(operation):
            return asking.handle()
        return asking.refuse(_REFUSED, error_message=_REFUSED.text)

    return guard


describe_acls = describe_user_scram_credentials = _with_message(Operation.DESCRIBE)
describe_client_quotas = _with_message(Operation.DESCRIBE_CONFIGS)


def configs(
    asking: Asking, answered: str, answer: Any, operation_on: Callable[[int], Operation | None], **fields: Any
) -> Any:
    """Have those resources handled to whose configs that may be done.

    Args:
        answered: the response's field that has the answers.
        answer: their class; refusals have `fields`, too.
        operation_on: what is asked about a type of resource; None: nothing here.
    """

    def may(resource: Any) -> bool:
        operation = operation_on(resource.resource_type)
        return operation is None or _may_with_configs(asking, operation, resource)

    def refuse(resource: Any) -> Any:
        error = _CONFIGS_REFUSED.get(resource.resource_type, _REFUSED)
        return answer(
            error_code=error,
            error_message=error.text,
            resource_type=resource.resource_type,
            resource_name=resource.resource_name,
            **fields,
        )

    return asking.part_by_part("resources", answered, may, refuse)


def _may_with_configs(asking: Asking, operation: Operation, resource: Any) -> bool:
    match resource.resource_type:
        case ConfigResourceType.TOPIC:
            return asking.may_with_topic(operation, resource.resource_name)
        case ConfigResourceType.GROUP:
            return asking.may(operation, ResourceType.GROUP, resource.resource_name)
        case ConfigResourceType.BROKER | ConfigResourceType.BROKER_LOGGER | ConfigResourceType.CLIENT_METRICS:
            return asking.may_with_cluster(operation)
        case _:
            return True  # there is no such resource, as the handler says


def describe_configs(asking: Asking) -> Any:
    """DESCRIBE_CONFIGS of each topic and group; of the cluster for all else."""
    answer = DescribeConfigsResponse.Result
    return configs(asking, "results", answer, lambda _: Operation.DESCRIBE_CONFIGS, configs=[])


def incremental_alter_configs(asking: Asking) -> Any:
    """Log levels are this broker's to change: ALTER_CONFIGS of the cluster. The controller decides about all else."""

    def operation_on(resource_type: int) -> Operation | None:
        return Operation.ALTER_CONFIGS if resource_type == ConfigResourceType.BROKER_LOGGER else None

    return configs(asking, "responses", IncrementalAlterConfigsResponse.Resource, operation_on)


def describe_delegation_token(asking: Asking) -> Any:
    """One's own tokens, and those that one may renew; DESCRIBE of others, or DESCRIBE_TOKENS of their owner."""
    rules, asker = asking.access.rules, asking.context.principal[:2]

    def may_see(token: Any) -> bool:
        owner = (token.principal_type, token.principal_name)
        return (
            asker == owner
            or any(asker == (renewer.principal_type, renewer.principal_name) for renewer in token.renewers)
            or rules.allow(Operation.DESCRIBE, ResourceType.DELEGATION_TOKEN, token.token_id)
            or rules.allow(Operation.DESCRIBE_TOKENS, ResourceType.USER, ":".join(owner))
        )

    def visible(response: Any) -> Any:
        response.tokens = list(filter(may_see, response.tokens))
        return response

    return asking.changed(asking.handle(), visible)


def alter_replica_log_dirs(asking: Asking) -> Any:
    """ALTER of the cluster."""
    if asking.may_with_cluster(Operation.ALTER):
        return asking.handle()
    answer: Any = type(asking.request).RESPONSE
    part = answer.Result
    return answer(
        results=[
            part(
                topic_name=topic.name,
                partitions=[part.Partition(partition_index=index, error_code=_REFUSED) for index in topic.partitions],
            )
            for directory in asking.request.dirs
            for topic in directory.topics
        ]
    )
