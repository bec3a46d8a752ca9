"""ACL checks of the cluster-wide APIs: metadata, configs, log directories and credentials."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from blumfeld.cluster.metadata.configs import ConfigResourceType
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.describe_configs import DescribeConfigsResponse
from blumfeld.security.acls import Operation, ResourceType

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from blumfeld.broker.middleware.authorization.authorized_request import AuthorizedRequest
    from blumfeld.protocol.messages.alter_configs import AlterConfigsRequest, AlterConfigsResponse
    from blumfeld.protocol.messages.alter_replica_log_dirs import AlterReplicaLogDirsRequest
    from blumfeld.protocol.messages.describe_configs import DescribeConfigsRequest
    from blumfeld.protocol.messages.incremental_alter_configs import (
        IncrementalAlterConfigsRequest,
        IncrementalAlterConfigsResponse,
    )
    from blumfeld.protocol.schema import R, Request

    _Resource = DescribeConfigsRequest.Resource | AlterConfigsRequest.Resource | IncrementalAlterConfigsRequest.Resource

_DENIED = ErrorCode.CLUSTER_AUTHORIZATION_FAILED
_CONFIGS_DENIED: dict[int, ErrorCode] = {
    ConfigResourceType.TOPIC: ErrorCode.TOPIC_AUTHORIZATION_FAILED,
    ConfigResourceType.GROUP: ErrorCode.GROUP_AUTHORIZATION_FAILED,
}


def _pass_through(call: AuthorizedRequest[Request]) -> Any:
    """Call the handler without an ACL check, because the handler does the check."""
    return call.handle()


metadata = describe_topic_partitions = describe_cluster = describe_delegation_token = _pass_through


def _cluster(operation: Operation) -> Callable[[AuthorizedRequest[Request]], Any]:
    """Return an ACL check that requires the given operation on the cluster."""

    def guard(call: AuthorizedRequest[Request]) -> Any:
        return call.handle() if call.may_on_cluster(operation) else call.deny(_DENIED)

    return guard


describe_log_dirs = _cluster(Operation.DESCRIBE)
list_config_resources = _cluster(Operation.DESCRIBE_CONFIGS)


def _with_message(operation: Operation) -> Callable[[AuthorizedRequest[Request]], Any]:
    def guard(call: AuthorizedRequest[Request]) -> Any:
        if call.may_on_cluster(operation):
            return call.handle()
        return call.deny(_DENIED, error_message=_DENIED.text)

    return guard


describe_acls = describe_user_scram_credentials = _with_message(Operation.DESCRIBE)
describe_client_quotas = _with_message(Operation.DESCRIBE_CONFIGS)


def _authorize_resources(
    call: AuthorizedRequest[Request[R]],
    resources: Sequence[_Resource],
    results_of: Callable[[R], Sequence[object]],
    result_type: Any,
    operation_on: Callable[[int], Operation | None],
    **fields: Any,
) -> Any:
    """Authorize each resource of a config request and pass the authorized ones to the handler.

    Args:
        resources: The value of the request's `resources` field.
        results_of: A function that returns the value of the response field that lists the results.
        result_type: The class of those results. `fields` holds extra constructor arguments for error results.
        operation_on: A function that returns the operation required for a resource type, or None for no check.
    """

    def is_allowed(resource: _Resource) -> bool:
        operation = operation_on(resource.resource_type)
        return operation is None or _may_with_configs(call, operation, resource)

    def deny(resource: _Resource) -> Any:
        error = _CONFIGS_DENIED.get(resource.resource_type, _DENIED)
        return result_type(
            error_code=error,
            error_message=error.text,
            resource_type=resource.resource_type,
            resource_name=resource.resource_name,
            **fields,
        )

    return call.handle_authorized_parts(resources, results_of, is_allowed, deny)


def _may_with_configs(call: AuthorizedRequest[Request], operation: Operation, resource: _Resource) -> bool:
    match resource.resource_type:
        case ConfigResourceType.TOPIC:
            return call.may_on_topic(operation, resource.resource_name)
        case ConfigResourceType.GROUP:
            return call.may(operation, ResourceType.GROUP, resource.resource_name)
        case ConfigResourceType.BROKER | ConfigResourceType.BROKER_LOGGER | ConfigResourceType.CLIENT_METRICS:
            return call.may_on_cluster(operation)
        case _:
            return True  # the handler rejects unknown resource types


def describe_configs(call: AuthorizedRequest[DescribeConfigsRequest]) -> Any:
    """Authorize a DescribeConfigs request, which requires DESCRIBE_CONFIGS for each resource.

    Topics and groups are checked individually. Other resources are checked against the cluster.
    """
    result_type = DescribeConfigsResponse.Result
    return _authorize_resources(
        call,
        call.request.resources,
        lambda response: response.results,
        result_type,
        lambda _: Operation.DESCRIBE_CONFIGS,
        configs=[],
    )


def authorize_config_changes(
    call: AuthorizedRequest[AlterConfigsRequest | IncrementalAlterConfigsRequest],
    operation_on: Callable[[int], Operation | None],
) -> Any:
    """Authorize each resource of a config change, with the operation that `operation_on` returns for its type."""
    change: AuthorizedRequest[Request[AlterConfigsResponse | IncrementalAlterConfigsResponse]] = call
    resources, result_type = call.request.resources, call.request.RESPONSE.Resource
    return _authorize_resources(change, resources, lambda response: response.responses, result_type, operation_on)


def _alter_on_broker(
    call: AuthorizedRequest[AlterConfigsRequest | IncrementalAlterConfigsRequest], *resource_types: ConfigResourceType
) -> Any:
    """Authorize the changes to resources of the given types, before the broker validates or applies them.

    They require ALTER_CONFIGS on the cluster. The controller authorizes all other resources.
    """

    def operation_on(resource_type: int) -> Operation | None:
        return Operation.ALTER_CONFIGS if resource_type in resource_types else None

    return authorize_config_changes(call, operation_on)


def alter_configs(call: AuthorizedRequest[AlterConfigsRequest]) -> Any:
    """Authorize the broker configs in an AlterConfigs request."""
    return _alter_on_broker(call, ConfigResourceType.BROKER)


def incremental_alter_configs(call: AuthorizedRequest[IncrementalAlterConfigsRequest]) -> Any:
    """Authorize the broker configs and log levels in an IncrementalAlterConfigs request."""
    return _alter_on_broker(call, ConfigResourceType.BROKER, ConfigResourceType.BROKER_LOGGER)


def alter_replica_log_dirs(call: AuthorizedRequest[AlterReplicaLogDirsRequest]) -> Any:
    """Authorize an AlterReplicaLogDirs request, which requires ALTER on the cluster."""
    if call.may_on_cluster(Operation.ALTER):
        return call.handle()
    result_type = call.request.RESPONSE
    part = result_type.Result
    return result_type(
        results=[
            part(
                topic_name=topic.name,
                partitions=[part.Partition(partition_index=index, error_code=_DENIED) for index in topic.partitions],
            )
            for directory in call.request.dirs
            for topic in directory.topics
        ]
    )
