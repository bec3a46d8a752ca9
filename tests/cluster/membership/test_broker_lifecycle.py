"""The broker lifecycle: registration, catch-up, unfencing and controlled shutdown."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Any, cast

import pytest

from blumfeld.cluster.membership.broker_lifecycle import (
    BrokerIdentity,
    BrokerLifecycle,
    BrokerState,
    RegistrationRejected,
)
from blumfeld.cluster.membership.controller_channel import ControllerUnavailable, NoController
from blumfeld.cluster.metadata.cluster import Endpoint, VersionRange
from blumfeld.config.kafka_config import Config, Layer
from blumfeld.env.environment import Env
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.broker_heartbeat import BrokerHeartbeatRequest, BrokerHeartbeatResponse
from blumfeld.protocol.messages.broker_registration import BrokerRegistrationRequest, BrokerRegistrationResponse
from tests.waiting import until

EPOCH = 10
LISTENERS = [Endpoint("PLAINTEXT", "localhost", 9092)]


class Controller:
    """A fake controller channel whose responses the test configures."""

    def __init__(self) -> None:
        self.registrations: list[BrokerRegistrationRequest] = []
        self.heartbeats: list[BrokerHeartbeatRequest] = []
        self.errors: list[ErrorCode] = []
        self.unreachable = 0
        self.gone = False
        self.heartbeat_errors: list[ErrorCode] = []
        self.defect: Exception | None = None
        self.leads = 0
        """How many heartbeats it takes to move the broker's leaderships away."""

    async def send(self, request: Any, *, timeout_ms: float, fail_fast: bool = False) -> Any:
        await asyncio.sleep(0)
        if self.gone and fail_fast:
            raise NoController("most of them are gone")
        if self.unreachable:
            self.unreachable -= 1
            raise ControllerUnavailable("nobody there")
        if isinstance(request, BrokerRegistrationRequest):
            self.registrations.append(request)
            error = self.errors.pop(0) if self.errors else ErrorCode.NONE
            return BrokerRegistrationResponse(error_code=error, broker_epoch=EPOCH if not error else -1)
        assert isinstance(request, BrokerHeartbeatRequest)
        self.heartbeats.append(request)
        if self.defect is not None:
            raise self.defect
        if self.heartbeat_errors:
            return BrokerHeartbeatResponse(error_code=self.heartbeat_errors.pop(0), should_shut_down=False)
        if request.want_shut_down:
            self.leads -= 1
        caught_up = request.current_metadata_offset >= EPOCH
        return BrokerHeartbeatResponse(
            error_code=0,
            is_caught_up=caught_up,
            is_fenced=not caught_up or request.want_fence,
            should_shut_down=request.want_shut_down and self.leads <= 0,
        )


class Harness:
    """A lifecycle, its controller, and the broker's metadata offset."""

    def __init__(self, **properties: str) -> None:
        self.controller = Controller()
        self.offset = -1
        self.epochs: list[int] = []
        identity = BrokerIdentity(
            3,
            "cluster",
            {"metadata.version": VersionRange(1, 25)},
            [b"d" * 16],
            "rack-a",
            77,
        )
        options = {"broker.heartbeat.interval.ms": "40", "initial.broker.registration.timeout.ms": "2000", **properties}
        self.lifecycle = BrokerLifecycle(
            Env.in_memory(),
            identity,
            cast(Any, self.controller),
            Config([Layer("test", options)]),
            metadata_offset=lambda: self.offset,
            on_registered=self.epochs.append,
        )

    def apply(self, offset: int) -> None:
        self.offset = offset
        self.lifecycle.metadata_applied(offset)


@pytest.fixture
async def harness() -> AsyncIterator[Harness]:
    harness = Harness()
    yield harness
    await harness.lifecycle.stop()


async def test_registration_carries_the_broker_identity(harness: Harness) -> None:
    harness.lifecycle.start(LISTENERS)
    await until(lambda: bool(harness.controller.registrations))
    (request,) = harness.controller.registrations
    assert (request.broker_id, request.cluster_id, request.rack) == (3, "cluster", "rack-a")
    assert request.incarnation_id == harness.lifecycle.incarnation_id
    assert [(e.name, e.host, e.port) for e in request.listeners] == [("PLAINTEXT", "localhost", 9092)]
    assert [(f.name, f.max_supported_version) for f in request.features] == [("metadata.version", 25)]
    assert (request.log_dirs, request.previous_broker_epoch) == ([b"d" * 16], 77)
    await until(lambda: harness.epochs == [EPOCH])


async def test_broker_is_caught_up_once_its_registration_is_applied(harness: Harness) -> None:
    harness.lifecycle.start(LISTENERS)
    await until(lambda: harness.epochs == [EPOCH])
    harness.apply(EPOCH - 1)
    await asyncio.sleep(0.01)
    assert harness.controller.heartbeats == [], "no heartbeat is sent before catch-up"
    harness.apply(EPOCH)
    await asyncio.wait_for(harness.lifecycle.caught_up(), 2)
    assert harness.lifecycle.state is BrokerState.RECOVERY
    assert harness.controller.heartbeats[0].want_fence


async def test_unexpected_exception_does_not_stop_heartbeats(
    harness: Harness, caplog: pytest.LogCaptureFixture
) -> None:
    harness.lifecycle.start(LISTENERS)
    await until(lambda: harness.epochs == [EPOCH])
    harness.controller.defect = LookupError("unheard of")
    harness.apply(EPOCH)
    await until(lambda: len(harness.controller.heartbeats) == 2)
    harness.controller.defect = None
    await asyncio.wait_for(harness.lifecycle.caught_up(), 2)
    assert "unheard of" in caplog.text


async def test_broker_requests_unfencing_when_ready(harness: Harness) -> None:
    harness.lifecycle.start(LISTENERS)
    await until(lambda: harness.epochs == [EPOCH])
    harness.apply(EPOCH)
    await asyncio.wait_for(harness.lifecycle.caught_up(), 2)
    assert harness.lifecycle.is_fenced
    harness.lifecycle.ready()
    await asyncio.wait_for(harness.lifecycle.unfenced(), 2)
    assert harness.lifecycle.state is BrokerState.RUNNING
    assert not harness.controller.heartbeats[-1].want_fence


async def test_periodic_heartbeats_report_the_metadata_offset(harness: Harness) -> None:
    harness.lifecycle.start(LISTENERS)
    await until(lambda: harness.epochs == [EPOCH])
    harness.apply(EPOCH)
    harness.lifecycle.ready()
    await asyncio.wait_for(harness.lifecycle.unfenced(), 2)
    harness.apply(EPOCH + 5)
    count = len(harness.controller.heartbeats)
    await until(lambda: len(harness.controller.heartbeats) >= count + 2)
    assert harness.controller.heartbeats[-1].current_metadata_offset == EPOCH + 5
    assert harness.controller.heartbeats[-1].broker_epoch == EPOCH


async def test_duplicate_registration_is_retried(harness: Harness) -> None:
    harness.controller.errors = [ErrorCode.DUPLICATE_BROKER_REGISTRATION] * 2
    harness.lifecycle.start(LISTENERS)
    await until(lambda: harness.epochs == [EPOCH])
    assert len(harness.controller.registrations) == 3
    assert len({request.incarnation_id for request in harness.controller.registrations}) == 1


@pytest.mark.parametrize("error", [ErrorCode.INCONSISTENT_CLUSTER_ID, ErrorCode.UNSUPPORTED_VERSION])
async def test_fatal_registration_error_is_raised_to_waiters(harness: Harness, error: ErrorCode) -> None:
    harness.controller.errors = [error]
    harness.lifecycle.start(LISTENERS)
    with pytest.raises(RegistrationRejected, match=error.name):
        await asyncio.wait_for(harness.lifecycle.caught_up(), 2)


async def test_registration_times_out() -> None:
    harness = Harness(**{"initial.broker.registration.timeout.ms": "100"})
    harness.controller.errors = [ErrorCode.DUPLICATE_BROKER_REGISTRATION] * 100
    harness.lifecycle.start(LISTENERS)
    with pytest.raises(ControllerUnavailable, match=r"initial\.broker\.registration"):
        await asyncio.wait_for(harness.lifecycle.caught_up(), 2)


async def test_heartbeats_survive_unreachable_controllers_and_errors(harness: Harness) -> None:
    harness.lifecycle.start(LISTENERS)
    await until(lambda: harness.epochs == [EPOCH])
    harness.apply(EPOCH)
    harness.lifecycle.ready()
    await asyncio.wait_for(harness.lifecycle.unfenced(), 2)
    harness.controller.unreachable = 3
    harness.controller.heartbeat_errors = [ErrorCode.STALE_BROKER_EPOCH]
    count = len(harness.controller.heartbeats)
    await until(lambda: len(harness.controller.heartbeats) >= count + 3)


async def test_a_broker_that_the_controller_does_not_know_registers_again(harness: Harness) -> None:
    harness.lifecycle.start(LISTENERS)
    await until(lambda: harness.epochs == [EPOCH])
    harness.apply(EPOCH)
    harness.lifecycle.ready()
    await asyncio.wait_for(harness.lifecycle.unfenced(), 2)
    harness.controller.heartbeat_errors = [ErrorCode.STALE_BROKER_EPOCH]
    await until(lambda: len(harness.controller.registrations) == 2)
    first, second = harness.controller.registrations
    assert first.incarnation_id == second.incarnation_id
    await until(lambda: harness.epochs == [EPOCH, EPOCH])


async def test_superseded_broker_has_no_epoch_until_it_registers_again(harness: Harness) -> None:
    harness.lifecycle.start(LISTENERS)
    await until(lambda: harness.epochs == [EPOCH])
    harness.apply(EPOCH)
    harness.lifecycle.ready()
    await asyncio.wait_for(harness.lifecycle.unfenced(), 2)
    harness.controller.errors = [ErrorCode.DUPLICATE_BROKER_REGISTRATION] * 3
    harness.controller.heartbeat_errors = [ErrorCode.STALE_BROKER_EPOCH]
    await until(lambda: harness.epochs == [EPOCH, -1, EPOCH])
    assert not harness.lifecycle.registration_error


async def test_running_broker_survives_a_failed_reregistration(harness: Harness) -> None:
    harness.lifecycle.start(LISTENERS)
    await until(lambda: harness.epochs == [EPOCH])
    harness.apply(EPOCH)
    harness.lifecycle.ready()
    await asyncio.wait_for(harness.lifecycle.unfenced(), 2)
    harness.controller.errors = [ErrorCode.INCONSISTENT_CLUSTER_ID]
    harness.controller.heartbeat_errors = [ErrorCode.BROKER_ID_NOT_REGISTERED] * 2
    await until(lambda: harness.epochs == [EPOCH, -1, EPOCH])


async def test_fenced_broker_is_unfenced_after_catching_up_again(harness: Harness) -> None:
    harness.lifecycle.start(LISTENERS)
    await until(lambda: harness.epochs == [EPOCH])
    harness.apply(EPOCH)
    harness.lifecycle.ready()
    await asyncio.wait_for(harness.lifecycle.unfenced(), 2)
    harness.offset = EPOCH - 1  # a lagging broker is fenced
    await until(lambda: harness.lifecycle.is_fenced)
    harness.apply(EPOCH + 1)
    await until(lambda: not harness.lifecycle.is_fenced)


async def test_controlled_shutdown_waits_until_the_leaderships_are_gone(harness: Harness) -> None:
    harness.lifecycle.start(LISTENERS)
    await until(lambda: harness.epochs == [EPOCH])
    harness.apply(EPOCH)
    harness.lifecycle.ready()
    await asyncio.wait_for(harness.lifecycle.unfenced(), 2)
    harness.controller.leads = 3
    assert await harness.lifecycle.controlled_shutdown(2.0)
    assert sum(request.want_shut_down for request in harness.controller.heartbeats) == 3
    assert harness.lifecycle.state is BrokerState.SHUTTING_DOWN


async def test_controlled_shutdown_times_out(harness: Harness) -> None:
    harness.lifecycle.start(LISTENERS)
    await until(lambda: harness.epochs == [EPOCH])
    harness.apply(EPOCH)
    harness.controller.leads = 10_000
    assert not await harness.lifecycle.controlled_shutdown(0.1)


async def test_controlled_shutdown_gives_up_without_a_controller_majority(harness: Harness) -> None:
    harness.lifecycle.start(LISTENERS)
    await until(lambda: harness.epochs == [EPOCH])
    harness.controller.gone = True
    assert not await asyncio.wait_for(harness.lifecycle.controlled_shutdown(30.0), 2)


async def test_heartbeat_can_be_sent_ahead_of_its_interval() -> None:
    harness = Harness(**{"broker.heartbeat.interval.ms": "60000"})
    harness.lifecycle.start(LISTENERS)
    await until(lambda: harness.epochs == [EPOCH])
    harness.apply(EPOCH)
    harness.lifecycle.ready()
    await asyncio.wait_for(harness.lifecycle.unfenced(), 2)
    count = len(harness.controller.heartbeats)
    harness.offset = EPOCH + 5
    harness.lifecycle.heartbeat_now()
    await until(lambda: len(harness.controller.heartbeats) > count, timeout_s=3)  # long before the interval ends
    assert harness.controller.heartbeats[-1].current_metadata_offset == EPOCH + 5
    await harness.lifecycle.stop()


async def test_unregistered_broker_skips_controlled_shutdown(harness: Harness) -> None:
    assert not await harness.lifecycle.controlled_shutdown(5.0)
