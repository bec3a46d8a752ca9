"""A standby controller registers with the active controller."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from blumfeld.cluster.controller.settings import SUPPORTED_FEATURES
from blumfeld.cluster.membership import controller_registration as module
from blumfeld.cluster.membership.controller_channel import ControllerUnavailable
from blumfeld.cluster.membership.controller_registration import ControllerRegistrar, controller_registration
from blumfeld.cluster.metadata.cluster import Endpoint
from blumfeld.cluster.metadata.delta import MetadataDelta
from tests.cluster.controller.harness import Controller, uuid


class Harness:
    """The registrar of node 8, with node 9 as the active controller."""

    def __init__(self) -> None:
        self.controller = Controller(voter_ids=(8, 9))
        self.sent = 0
        self.failures = 0
        self.active = False
        request = controller_registration(8, uuid(8), [Endpoint("CONTROLLER", "localhost", 1)], SUPPORTED_FEATURES)
        self.registrar = ControllerRegistrar(self, request, is_active=lambda: self.active)

    async def send(self, request: Any, *, timeout_ms: float) -> Any:
        self.sent += 1
        if self.failures:
            self.failures -= 1
            raise ControllerUnavailable("nobody leads")
        return self.controller.send(request)

    def publish(self) -> None:
        self.registrar(MetadataDelta(self.controller.image), self.controller.image)

    async def settle(self) -> None:
        for _ in range(20):
            await asyncio.sleep(0.001)


@pytest.fixture(autouse=True)
def quick_retries(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "RETRY_BACKOFF_S", 0.001)


async def test_registration_is_sent_once() -> None:
    harness = Harness()
    for _ in range(3):
        harness.publish()
    await harness.settle()
    harness.publish()
    assert harness.sent == 1
    assert harness.controller.image.cluster.controllers[8].incarnation_id == uuid(8)
    await harness.registrar.stop()


async def test_registration_is_retried_without_an_active_controller() -> None:
    harness = Harness()
    harness.failures = 2
    harness.publish()
    await harness.settle()
    assert harness.sent == 3
    await harness.registrar.stop()


async def test_active_controller_sends_no_registration() -> None:
    harness = Harness()
    harness.active = True
    harness.publish()
    await harness.settle()
    assert harness.sent == 0
    await harness.registrar.stop()


async def test_stop_ends_the_retries() -> None:
    harness = Harness()
    harness.failures = 10**6
    harness.publish()
    await harness.settle()
    await harness.registrar.stop()
    sent = harness.sent
    await harness.settle()
    assert harness.sent == sent


async def test_metadata_that_arrives_after_the_stop_sends_nothing() -> None:
    harness = Harness()
    await harness.registrar.stop()
    harness.publish()
    await harness.settle()
    assert harness.sent == 0


def test_all_listeners_and_features_are_registered() -> None:
    listeners = [Endpoint("CONTROLLER", "inside", 1), Endpoint("SECURE", "outside", 2, 1)]
    controller = Controller()
    controller.send(controller_registration(8, uuid(8), listeners, SUPPORTED_FEATURES))
    registration = controller.image.cluster.controllers[8]
    assert list(registration.listeners.values()) == listeners
    assert registration.features == SUPPORTED_FEATURES
