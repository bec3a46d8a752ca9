"""Log level changes on a controller listener (KIP-412, KIP-919).

Log levels belong to the process, so every controller handles them itself, whether it is active or not. The other
resources of an IncrementalAlterConfigs request go to the active controller.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from blumfeld.broker.dynamic_config.loggers import change_levels
from blumfeld.cluster.controller.decision import ApiError
from blumfeld.cluster.metadata.configs import ConfigResourceType
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.incremental_alter_configs import (
    IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
)
from blumfeld.security.acls import Operation

if TYPE_CHECKING:
    from blumfeld.broker.controller_apis import ControllerNode
    from blumfeld.broker.request_types import Context, Handler
    from blumfeld.security.authorizer import Authorizer


def with_log_levels(handler: Handler, authorizer: Authorizer | None) -> Handler:
    """Wrap a controller's IncrementalAlterConfigs handler so that log level changes are applied on this node.

    All other config changes in the request are passed to `handler`.
    """

    async def handle(node: ControllerNode, context: Context, request: IncrementalAlterConfigsRequest) -> Any:
        loggers = [
            resource for resource in request.resources if resource.resource_type == ConfigResourceType.BROKER_LOGGER
        ]
        others = [
            resource for resource in request.resources if resource.resource_type != ConfigResourceType.BROKER_LOGGER
        ]
        response = IncrementalAlterConfigsResponse(responses=[])
        if others or not loggers:
            rest = IncrementalAlterConfigsRequest(resources=others, validate_only=request.validate_only)
            pending: Any = handler(node, context, rest)
            response = await pending
        access = None if authorizer is None else authorizer.permissions_for(context.principal, context.client_host)
        for resource in loggers:
            if access is not None and not access.may_cluster(Operation.CLUSTER_ACTION):
                error = ApiError(ErrorCode.CLUSTER_AUTHORIZATION_FAILED, ErrorCode.CLUSTER_AUTHORIZATION_FAILED.text)
            elif resource.resource_name != str(node.context.node_id):
                message = f"Unexpected node id. Expected {node.context.node_id}, but received {resource.resource_name}"
                error = ApiError(ErrorCode.INVALID_REQUEST, message)
            else:
                error = change_levels(resource.configs, validate_only=request.validate_only)
            response.responses.append(
                IncrementalAlterConfigsResponse.Resource(
                    error_code=error.code,
                    error_message=error.message,
                    resource_type=resource.resource_type,
                    resource_name=resource.resource_name,
                )
            )
        return response

    return handle
