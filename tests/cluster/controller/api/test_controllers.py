"""Tests for UnregisterController."""

from __future__ import annotations

import pytest

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.unregister_controller import UnregisterControllerRequest
from tests.cluster.controller.harness import Controller
from tests.cluster.controller.requests import register_controller


@pytest.mark.parametrize(
    ("metadata_version", "controller_id", "error", "remaining"),
    [
        (33, 8, ErrorCode.NONE, {9}),
        (33, 7, ErrorCode.CONTROLLER_ID_NOT_REGISTERED, {8, 9}),
        (33, 9, ErrorCode.INVALID_REQUEST, {8, 9}),
        (32, 8, ErrorCode.UNSUPPORTED_VERSION, {8, 9}),
    ],
)
def test_only_another_registered_controller_can_be_unregistered(metadata_version, controller_id, error, remaining):
    controller = Controller(levels={"metadata.version": metadata_version})
    for node_id in (8, 9):
        register_controller(controller, node_id, (17, 33))
    assert controller.send(UnregisterControllerRequest(controller_id=controller_id)).error_code == error
    assert set(controller.image.cluster.controllers) == remaining
