"""Handles AlterConfigs (33) and IncrementalAlterConfigs (44) for topics, brokers, groups and client metrics.

`config_rules.py` validates the resulting configs. Broker config values are validated by the broker that forwards the
request, because only that broker knows its static configuration.

Invariants:
- Each resource is changed atomically and has its own result.
- A record is written for a broker config even if its value is unchanged, because Apache Kafka brokers rely on that
  record to reload a keystore at an unchanged path (KAFKA-14136).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from enum import IntEnum
from functools import partial
from typing import TYPE_CHECKING

from blumfeld.cluster.controller.config_rules import is_known, is_list, type_name
from blumfeld.cluster.controller.decision import (
    MAX_RECORDS_PER_OPERATION,
    NO_ERROR,
    ApiError,
    ControllerState,
    Decision,
)
from blumfeld.cluster.controller.default_replication import TARGET_MIN_ISR, TARGETS
from blumfeld.cluster.controller.min_isr import clear_elr_records, validate_min_isr_change
from blumfeld.cluster.metadata.configs import ConfigResource, ConfigResourceType
from blumfeld.config.topics import MIN_ISR
from blumfeld.config.values import split_list
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.alter_configs import AlterConfigsRequest, AlterConfigsResponse
from blumfeld.protocol.messages.incremental_alter_configs import (
    IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
)
from blumfeld.protocol.messages.metadata_log import ConfigRecord

if TYPE_CHECKING:
    from blumfeld.protocol.schema import Record

_CORDONED = "cordoned.log.dirs"
_NO_CORDONING = (
    "The cordoned.log.dirs configuration value cannot be set because it requires metadata.version >= 4.3-IV0"
)


class Operation(IntEnum):
    """The operation that IncrementalAlterConfigs applies to one config."""

    SET = 0
    DELETE = 1
    APPEND = 2
    SUBTRACT = 3


def incremental_alter_configs(
    state: ControllerState, request: IncrementalAlterConfigsRequest
) -> Decision[IncrementalAlterConfigsResponse]:
    """Apply the SET, DELETE, APPEND and SUBTRACT operations of an IncrementalAlterConfigs request (KIP-339)."""
    records: list[Record] = []
    responses: list[IncrementalAlterConfigsResponse.Resource] = []
    counts = Counter((requested.resource_type, requested.resource_name) for requested in request.resources)
    for requested in request.resources:
        resource = ConfigResource(requested.resource_type, requested.resource_name)
        error = _validate_resource(resource, counts[resource])
        if not error.is_failure:
            default = partial(state.settings.configs.default, state.image, resource)
            changes = incremental_changes(resource, state.image.configs.of(resource), requested.configs, default)
            error = changes if isinstance(changes, ApiError) else _change(state, resource, changes, records)
        responses.append(
            IncrementalAlterConfigsResponse.Resource(
                error_code=error.code,
                error_message=error.message,
                resource_type=resource.type,
                resource_name=resource.name,
            )
        )
    records += clear_elr_records(state, records)
    return Decision([] if request.validate_only else records, IncrementalAlterConfigsResponse(responses=responses))


def alter_configs(state: ControllerState, request: AlterConfigsRequest) -> Decision[AlterConfigsResponse]:
    """Replace all configs of each resource. Configs that the request omits are deleted."""
    records: list[Record] = []
    responses: list[AlterConfigsResponse.Resource] = []
    counts = Counter((requested.resource_type, requested.resource_name) for requested in request.resources)
    for requested in request.resources:
        resource = ConfigResource(requested.resource_type, requested.resource_name)
        error = _validate_resource(resource, counts[resource])
        if not error.is_failure:
            current = state.image.configs.of(resource)
            changes: dict[str, str | None] = {name: None for name in current if name not in TARGETS}
            changes.update({config.name: config.value for config in requested.configs})
            is_deferred = resource.type == ConfigResourceType.BROKER and TARGET_MIN_ISR in current
            if is_deferred and changes.get(MIN_ISR) == current.get(MIN_ISR):
                changes.pop(MIN_ISR, None)  # A client must repeat a value to keep it, so that is not a choice.
            error = _change(state, resource, changes, records)
        responses.append(
            AlterConfigsResponse.Resource(
                error_code=error.code,
                error_message=error.message,
                resource_type=resource.type,
                resource_name=resource.name,
            )
        )
    records += clear_elr_records(state, records)
    return Decision([] if request.validate_only else records, AlterConfigsResponse(responses=responses))


def _validate_resource(resource: ConfigResource, count: int) -> ApiError:
    if count > 1:
        return ApiError(ErrorCode.INVALID_REQUEST, "Each resource must appear at most once.")
    if type_name(resource.type) == ConfigResourceType.UNKNOWN.name:
        return ApiError(ErrorCode.UNSUPPORTED_VERSION, f"Unknown resource type {resource.type}.")
    return NO_ERROR


def incremental_changes(
    resource: ConfigResource,
    current: Mapping[str, str],
    configs: Sequence[IncrementalAlterConfigsRequest.Resource.Config],
    default: Callable[[str], str | None],
) -> dict[str, str | None] | ApiError:
    """Return the new config values that result from incremental operations.

    A value of None deletes the config. APPEND and SUBTRACT start from `default(name)` if the config is not set.
    """
    changes: dict[str, str | None] = {}
    for config in configs:
        name, value = config.name, config.value
        match config.config_operation:
            case Operation.SET:
                changes[name] = value
            case Operation.DELETE:
                changes[name] = None
            case Operation.APPEND | Operation.SUBTRACT as code:
                operation = Operation(code)
                if not is_list(resource, name):
                    return ApiError(
                        ErrorCode.INVALID_CONFIG,
                        f"Can't {operation.name} to key {name} because its type is not LIST.",
                    )
                current_value = current.get(name)
                changes[name] = _apply_list_operation(
                    operation, (default(name) if current_value is None else current_value) or "", value or ""
                )
            case unknown:
                return ApiError(ErrorCode.INVALID_REQUEST, f"Unknown operations type {unknown}")
    return changes


def _apply_list_operation(operation: Operation, current_value: str, value: str) -> str:
    members = [member for member in current_value.split(",") if member]
    for member in value.split(","):
        if operation is Operation.APPEND:
            if member not in members:
                members.append(member)
        elif member in members:
            members.remove(member)
    return ",".join(members)


def _change(
    state: ControllerState, resource: ConfigResource, changes: Mapping[str, str | None], records: list[Record]
) -> ApiError:
    hidden = next((name for name in changes if name in TARGETS and changes[name] is not None), None)
    if hidden is not None:
        return ApiError(ErrorCode.INVALID_CONFIG, f"Unknown topic config name: {hidden}")
    error = validate_min_isr_change(state, resource, changes)
    if error.is_failure:
        return error
    current = state.image.configs.of(resource)
    if resource.type == ConfigResourceType.BROKER and _CORDONED in changes:
        error = _validate_cordoning(state, current.get(_CORDONED), changes[_CORDONED])
        if error.is_failure:
            return error
    if MIN_ISR in changes and TARGET_MIN_ISR in current:
        # The cluster-wide target keeps an explicit value from being raised when a second broker joins.
        changes = {**changes, TARGET_MIN_ISR: changes[MIN_ISR] if resource.type == ConfigResourceType.BROKER else None}
    # Data of Apache Kafka 3 can have configs that were since removed. They must not block a change (KAFKA-19851).
    known = {name: value for name, value in current.items() if is_known(resource, name)}
    merged = {**known, **changes}
    error = state.settings.configs.validate(
        state.image, resource, {name: value for name, value in merged.items() if value is not None}
    )
    if error.is_failure:
        return error
    error = _check_resource_exists(state, resource)
    if error.is_failure:
        return error
    new_records = [
        ConfigRecord(resource_type=resource.type, resource_name=resource.name, name=name, value=value)
        for name, value in changes.items()
        if value != current.get(name) or resource.type == ConfigResourceType.BROKER
    ]
    if len(records) + len(new_records) > MAX_RECORDS_PER_OPERATION:
        return ApiError(ErrorCode.POLICY_VIOLATION, "Excessively large number of configs per request.")
    records.extend(new_records)
    return NO_ERROR


def _validate_cordoning(state: ControllerState, old: str | None, new: str | None) -> ApiError:
    """Validate a change of `cordoned.log.dirs`. Only a broker knows its paths, so additions must come through it."""
    if not state.image.features.has_cordoned_directories:
        return ApiError(ErrorCode.INVALID_CONFIG, _NO_CORDONING)
    if state.context.forwarded or set(split_list(new or "")) <= set(split_list(old or "")):
        return NO_ERROR
    return ApiError(
        ErrorCode.INVALID_CONFIG,
        f"A controller can only remove entries from {_CORDONED}, because it cannot check a broker's paths. "
        "To add an entry, send the request to the broker.",
    )


def _check_resource_exists(state: ControllerState, resource: ConfigResource) -> ApiError:
    """Return an error if the resource is a topic or broker that does not exist."""
    if resource.type == ConfigResourceType.TOPIC:
        if state.image.topics.get(resource.name) is None:
            return ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"The topic '{resource.name}' does not exist.")
    elif resource.type == ConfigResourceType.BROKER and resource.name:
        broker_id = int(resource.name)
        known = broker_id in state.image.cluster.brokers or broker_id in state.settings.voter_ids
        if not known:
            return ApiError(ErrorCode.BROKER_ID_NOT_REGISTERED, f"No node with id {broker_id} found.")
    return NO_ERROR
