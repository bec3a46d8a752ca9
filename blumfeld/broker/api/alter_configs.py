"""AlterConfigs 0–2: replace all configs of a resource. IncrementalAlterConfigs supersedes this API.

The broker validates its own configs and forwards the changes to the controller. It responds once its metadata has the
new values, so a following DescribeConfigs sees them. Apache Kafka may briefly return the old values.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from blumfeld.broker.dynamic_config.certificate_changes import bring_certificates, why_not_certificates
from blumfeld.broker.dynamic_config.config_changes import Changes, why_not_broker_configs, why_not_resource
from blumfeld.broker.dynamic_config.listener_changes import why_not_listeners
from blumfeld.broker.forwarding import forward
from blumfeld.cluster.controller.decision import ApiError
from blumfeld.cluster.metadata.configs import ConfigResource, ConfigResourceType
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.alter_configs import AlterConfigsRequest, AlterConfigsResponse

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context


async def alter_configs(broker: Broker, context: Context, request: AlterConfigsRequest) -> AlterConfigsResponse:
    """Validate the changes, forward the valid ones, and return the results in request order."""
    changes = Changes(request.resources, lambda resource, wanted: _why_not(broker, resource, wanted))
    await changes.look_closer(lambda resource, wanted: _why_not_usable(broker, context, resource, wanted))
    if changes.passed_on:
        inner = AlterConfigsRequest(resources=changes.passed_on, validate_only=request.validate_only)
        before = broker.image
        response: AlterConfigsResponse = await forward(broker, context, inner)
        changes.take(response.responses)
        if not request.validate_only:
            await changes.arrive(broker, before, _altered)
    return AlterConfigsResponse(
        responses=[
            AlterConfigsResponse.Resource(
                error_code=error.code,
                error_message=error.message,
                resource_type=resource.type,
                resource_name=resource.name,
            )
            for resource, error in changes.answers()
        ]
    )


def _altered(present: Mapping[str, str], wanted: AlterConfigsRequest.Resource) -> list[str]:
    values = {config.name: config.value for config in wanted.configs}
    return [name for name in {**present, **values} if present.get(name) != values.get(name)]


def _why_not(broker: Broker, resource: ConfigResource, wanted: AlterConfigsRequest.Resource) -> ApiError | None:
    nulls = [config.name for config in wanted.configs if config.value is None]
    if resource.type == ConfigResourceType.BROKER_LOGGER:  # loggers can only be changed incrementally
        return ApiError(ErrorCode.INVALID_REQUEST, f"Unknown resource type {resource.type}")
    error = why_not_resource(broker, resource, [config.name for config in wanted.configs], nulls)
    if error is None and resource.type == ConfigResourceType.BROKER:
        configs = {config.name: config.value for config in wanted.configs if config.value is not None}
        error = why_not_broker_configs(broker.config, configs, per_broker=bool(resource.name))
    return error


async def _why_not_usable(
    broker: Broker, context: Context, resource: ConfigResource, wanted: AlterConfigsRequest.Resource
) -> ApiError | None:
    configs = {config.name: config.value for config in wanted.configs if config.value is not None}
    error = await why_not_listeners(broker, context, resource, configs)
    if error is None and bring_certificates(context, resource, configs):
        return await why_not_certificates(broker, configs)
    return error
