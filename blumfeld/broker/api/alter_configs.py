"""AlterConfigs, versions 0–2: replace all configs of a resource (superseded by IncrementalAlterConfigs).

The broker validates changes to broker configs itself, and forwards the request to the controller. The broker responds
once its metadata has the new values, so a following DescribeConfigs sees them. In Apache Kafka, by contrast,
DescribeConfigs may briefly return the old values.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from blumfeld.broker.dynamic_config.certificate_changes import changes_certificates, validate_certificates
from blumfeld.broker.dynamic_config.listener_changes import validate_listeners
from blumfeld.broker.dynamic_config.validation import ConfigChanges, validate_broker_configs, validate_resource
from blumfeld.cluster.controller.decision import ApiError
from blumfeld.cluster.controller.default_replication import TARGETS
from blumfeld.cluster.metadata.configs import ConfigResource, ConfigResourceType
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.alter_configs import AlterConfigsRequest, AlterConfigsResponse

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context


async def alter_configs(broker: Broker, context: Context, request: AlterConfigsRequest) -> AlterConfigsResponse:
    """Validate the config changes of an AlterConfigs request and forward the valid ones to the controller.

    The response lists the results in request order. It is sent once this broker's metadata has the new values.
    """
    changes = ConfigChanges(request.resources, lambda resource, requested: _validate(broker, resource, requested))
    await changes.validate_async(
        lambda resource, requested: _validate_listener_changes(broker, context, resource, requested)
    )
    inner = AlterConfigsRequest(resources=changes.to_forward, validate_only=request.validate_only)
    await changes.send_to_controller(broker, context, inner, _changed_names)
    return AlterConfigsResponse(
        responses=[
            AlterConfigsResponse.Resource(
                error_code=error.code,
                error_message=error.message,
                resource_type=resource.type,
                resource_name=resource.name,
            )
            for resource, error in changes.results()
        ]
    )


def _changed_names(present: Mapping[str, str], requested: AlterConfigsRequest.Resource) -> list[str]:
    values = {config.name: config.value for config in requested.configs}
    changed = [name for name in {**present, **values} if present.get(name) != values.get(name)]
    return [name for name in changed if name not in TARGETS]  # the controller keeps the hidden configs


def _validate(broker: Broker, resource: ConfigResource, requested: AlterConfigsRequest.Resource) -> ApiError | None:
    nulls = [config.name for config in requested.configs if config.value is None]
    if resource.type == ConfigResourceType.BROKER_LOGGER:  # loggers can only be changed incrementally
        return ApiError(ErrorCode.INVALID_REQUEST, f"Unknown resource type {resource.type}")
    error = validate_resource(broker, resource, [config.name for config in requested.configs], nulls)
    if error is None and resource.type == ConfigResourceType.BROKER:
        configs = {config.name: config.value for config in requested.configs if config.value is not None}
        error = validate_broker_configs(broker.static_config, configs, per_broker=bool(resource.name))
    return error


async def _validate_listener_changes(
    broker: Broker, context: Context, resource: ConfigResource, requested: AlterConfigsRequest.Resource
) -> ApiError | None:
    configs = {config.name: config.value for config in requested.configs if config.value is not None}
    error = await validate_listeners(broker, context, resource, configs)
    if error is None and changes_certificates(context, resource, configs):
        return await validate_certificates(broker, configs)
    return error
