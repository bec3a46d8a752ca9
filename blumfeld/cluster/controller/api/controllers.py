"""Handles ControllerRegistration (70), which makes controllers known to clients and to UpdateFeatures (KIP-919)."""

from __future__ import annotations

from blumfeld.cluster.controller.decision import ControllerState, Decision
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.controller_registration import (
    ControllerRegistrationRequest,
    ControllerRegistrationResponse,
)
from blumfeld.protocol.messages.metadata_log import RegisterControllerRecord


def register_controller(
    state: ControllerState, request: ControllerRegistrationRequest
) -> Decision[ControllerRegistrationResponse]:
    """Record a controller's endpoints and supported features."""
    del state
    record = RegisterControllerRecord(
        controller_id=request.controller_id,
        incarnation_id=request.incarnation_id,
        zk_migration_ready=request.zk_migration_ready,
        end_points=[
            RegisterControllerRecord.Endpoint(
                name=listener.name,
                host=listener.host,
                port=listener.port,
                security_protocol=listener.security_protocol,
            )
            for listener in request.listeners
        ],
        features=[
            RegisterControllerRecord.Feature(
                name=feature.name,
                min_supported_version=feature.min_supported_version,
                max_supported_version=feature.max_supported_version,
            )
            for feature in request.features
        ],
    )
    return Decision([record], ControllerRegistrationResponse(error_code=ErrorCode.NONE, error_message=None))
