"""IncrementalAlterConfigs, versions 0–1: set, delete, append to or subtract from configs (KIP-339).

The broker validates changes to broker configs itself, and forwards the request to the controller. The broker responds
once its metadata has the new values, so a following DescribeConfigs sees them. In Apache Kafka, by contrast,
DescribeConfigs may briefly return the old values.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

from blumfeld.broker.dynamic_config.certificate_changes import changes_certificates, validate_certificates
from blumfeld.broker.dynamic_config.listener_changes import validate_listeners
from blumfeld.broker.dynamic_config.loggers import change_levels
from blumfeld.broker.dynamic_config.validation import ConfigChanges, validate_broker_configs, validate_resource
from blumfeld.cluster.controller.api.alter_configs import Operation, incremental_changes
from blumfeld.cluster.controller.config_rules import is_list
from blumfeld.cluster.controller.decision import ApiError
from blumfeld.cluster.metadata.configs import ConfigResource, ConfigResourceType
from blumfeld.config.options import BROKER_OPTIONS
from blumfeld.config.values import format_value
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.incremental_alter_configs import (
    IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
)

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context


_ON_LISTS: Final = (Operation.APPEND, Operation.SUBTRACT)


async def incremental_alter_configs(
    broker: Broker, context: Context, request: IncrementalAlterConfigsRequest
) -> IncrementalAlterConfigsResponse:
    """Validate the changes of an IncrementalAlterConfigs request and apply or forward the valid ones.

    Log levels are changed on this broker. All other changes go to the controller. The results are in request order.
    """
    validate_only = request.validate_only
    changes = ConfigChanges(
        request.resources,
        lambda resource, requested: _handle_locally(broker, resource, requested, validate_only=validate_only),
    )
    await changes.validate_async(
        lambda resource, requested: _validate_listener_changes(broker, context, resource, requested)
    )
    inner = IncrementalAlterConfigsRequest(resources=changes.to_forward, validate_only=request.validate_only)
    await changes.send_to_controller(broker, context, inner, _changed_names)
    return IncrementalAlterConfigsResponse(
        responses=[
            IncrementalAlterConfigsResponse.Resource(
                error_code=error.code,
                error_message=error.message,
                resource_type=resource.type,
                resource_name=resource.name,
            )
            for resource, error in changes.results()
        ]
    )


def _changed_names(present: Mapping[str, str], requested: IncrementalAlterConfigsRequest.Resource) -> list[str]:
    resource = ConfigResource(requested.resource_type, requested.resource_name)
    changes = incremental_changes(resource, present, requested.configs, _default)
    return [] if isinstance(changes, ApiError) else [n for n, value in changes.items() if present.get(n) != value]


def _handle_locally(
    broker: Broker, resource: ConfigResource, requested: IncrementalAlterConfigsRequest.Resource, *, validate_only: bool
) -> ApiError | None:
    """Validate the config changes of one resource, and apply them if they are log level changes.

    Return the resource's result, or None if the changes must be forwarded to the controller.
    """
    nulls = [c.name for c in requested.configs if c.value is None and c.config_operation != Operation.DELETE]
    error = validate_resource(broker, resource, [config.name for config in requested.configs], nulls)
    if error is None and resource.type == ConfigResourceType.BROKER_LOGGER:
        return change_levels(requested.configs, validate_only=validate_only)
    if error is not None or resource.type != ConfigResourceType.BROKER:
        return error
    for config in requested.configs:
        if config.config_operation in _ON_LISTS and not is_list(resource, config.name):
            return _not_a_list_error(config.name, Operation(config.config_operation))
    merged = _merged(broker, resource, requested)
    if isinstance(merged, ApiError):
        return merged
    return validate_broker_configs(broker.static_config, merged, per_broker=bool(resource.name))


def _merged(
    broker: Broker, resource: ConfigResource, requested: IncrementalAlterConfigsRequest.Resource
) -> dict[str, str] | ApiError:
    """Return a resource's configs with the requested changes applied, or an error if they are invalid."""
    present = broker.image.configs.of(resource)
    changes = incremental_changes(resource, present, requested.configs, _default)
    if isinstance(changes, ApiError):
        return changes
    return {name: value for name, value in {**present, **changes}.items() if value is not None}


async def _validate_listener_changes(
    broker: Broker, context: Context, resource: ConfigResource, requested: IncrementalAlterConfigsRequest.Resource
) -> ApiError | None:
    if resource.type != ConfigResourceType.BROKER:
        return None
    merged = _merged(broker, resource, requested)
    if isinstance(merged, ApiError):
        return merged
    error = await validate_listeners(broker, context, resource, merged)
    if error is None and changes_certificates(context, resource, (config.name for config in requested.configs)):
        return await validate_certificates(broker, merged)
    return error


def _not_a_list_error(name: str, operation: Operation) -> ApiError:
    if name not in BROKER_OPTIONS:
        return ApiError(ErrorCode.INVALID_CONFIG, f"Unknown config name: {name}")
    operation_name = operation.name.lower()
    return ApiError(ErrorCode.INVALID_CONFIG, f"Config value {operation_name} is not allowed for config key: {name}")


def _default(name: str) -> str | None:
    option = BROKER_OPTIONS.get(name)
    return None if option is None else format_value(option, option.default)
