"""A broker lifecycle with a fake controller."""

from __future__ import annotations

import asyncio
from typing import Any, cast

from blumfeld.cluster.membership.broker_lifecycle import BrokerIdentity, BrokerLifecycle
from blumfeld.cluster.membership.controller_channel import ControllerUnavailable, NoController
from blumfeld.cluster.metadata.cluster import Endpoint, VersionRange
from blumfeld.config.kafka_config import Config, Layer
from blumfeld.env.environment import Env
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.broker_heartbeat import BrokerHeartbeatRequest, BrokerHeartbeatResponse
from blumfeld.protocol.messages.broker_registration import BrokerRegistrationRequest, BrokerRegistrationResponse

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
