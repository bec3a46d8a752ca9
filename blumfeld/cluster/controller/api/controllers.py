"""Handles ControllerRegistration (70) and UnregisterController (94).

A registration makes a controller known to clients and to UpdateFeatures (KIP-919).
"""

from __future__ import annotations

from typing import Final

from blumfeld.cluster.controller.decision import ControllerState, Decision
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.controller_registration import (
    ControllerRegistrationRequest,
    ControllerRegistrationResponse,
)
from blumfeld.protocol.messages.metadata_log import RegisterControllerRecord, UnregisterControllerRecord
from blumfeld.protocol.messages.unregister_controller import UnregisterControllerRequest, UnregisterControllerResponse

UNREGISTRATION_METADATA_VERSION: Final = 33
"""The metadata.version that added UnregisterControllerRecord, 4.4-IV2."""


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


def unregister_controller(
    state: ControllerState, request: UnregisterControllerRequest
) -> Decision[UnregisterControllerResponse]:
    """Remove a controller's registration, so that its supported features no longer limit upgrades.

    The voters do not change, and a controller that is still running registers again.
    """
    controller_id = request.controller_id
    if controller_id == state.settings.node_id:
        error = ErrorCode.INVALID_REQUEST
        message = f"Controller {controller_id} is the active controller. Stop it before you unregister it."
    elif state.image.features.metadata_version < UNREGISTRATION_METADATA_VERSION:
        error = ErrorCode.UNSUPPORTED_VERSION
        message = "Unregistering a controller requires metadata.version 4.4-IV2. Upgrade the feature levels first."
    elif controller_id not in state.image.cluster.controllers:
        error = ErrorCode.CONTROLLER_ID_NOT_REGISTERED
        message = f"Controller {controller_id} is not registered."
    else:
        record = UnregisterControllerRecord(controller_id=controller_id)
        return Decision([record], UnregisterControllerResponse(error_code=ErrorCode.NONE, error_message=None))
    return Decision([], UnregisterControllerResponse(error_code=error, error_message=message))
