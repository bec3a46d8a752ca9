"""Authorization guards for cluster-wide APIs: metadata, configs, log directories and credentials."""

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
    """Pass the request through. The handler filters by permissions, or the controller authorizes the change."""
    return asking.handle()


metadata = describe_topic_partitions = describe_cluster = alter_configs = _answered_for_each


def _cluster(operation: Operation) -> Callable[[Asking], Any]:
    """Return a guard that requires one operation on the cluster."""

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
    """Authorize each resource of a config request and pass the authorized ones to the handler.

    Args:
        response_field: The name of the response field that lists the results.
        result_type: The class of those results. Error results also get `fields`.
        operation_on: A function that returns the operation required for a resource type, or None for no check.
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
            return True  # the handler rejects unknown resource types


def describe_configs(asking: Asking) -> Any:
    """Require DESCRIBE_CONFIGS on each topic and group, and on the cluster for other resources."""
    answer = DescribeConfigsResponse.Result
    return configs(asking, "results", answer, lambda _: Operation.DESCRIBE_CONFIGS, configs=[])


def incremental_alter_configs(asking: Asking) -> Any:
    """Require ALTER_CONFIGS on the cluster for log levels. The controller authorizes all other resources."""

    def operation_on(resource_type: int) -> Operation | None:
        return Operation.ALTER_CONFIGS if resource_type == ConfigResourceType.BROKER_LOGGER else None

    return configs(asking, "responses", IncrementalAlterConfigsResponse.Resource, operation_on)


def describe_delegation_token(asking: Asking) -> Any:
    """Show the tokens that the client owns, may renew or may DESCRIBE, or on whose owner it has DESCRIBE_TOKENS."""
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
    """Require ALTER on the cluster."""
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
