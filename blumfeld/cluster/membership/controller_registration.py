"""Registration of a standby controller with the active controller (KIP-919).

A registration holds the node's endpoints, its supported features and the incarnation id of the process. The active
controller registers itself directly.

Invariant: the registration is sent, one request at a time, only while the metadata does not contain it for this
incarnation.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any, Final, Protocol

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.controller_registration import ControllerRegistrationRequest

if TYPE_CHECKING:
    from blumfeld.cluster.metadata.cluster import Endpoint, VersionRange
    from blumfeld.cluster.metadata.delta import MetadataDelta
    from blumfeld.cluster.metadata.image import MetadataImage
    from blumfeld.protocol.schema import R, Request

_log = logging.getLogger("blumfeld.cluster.controller.registration")

RETRY_BACKOFF_S: Final = 1.0
TIMEOUT_MS: Final = 30_000


class Channel(Protocol):
    """The channel to the active controller; implemented by `ControllerChannel`."""

    async def send(self, request: Request[R], *, timeout_ms: float) -> R: ...


def controller_registration(
    node_id: int, incarnation_id: bytes, listeners: Iterable[Endpoint], features: Mapping[str, VersionRange]
) -> ControllerRegistrationRequest:
    """Build the ControllerRegistration request for a controller."""
    return ControllerRegistrationRequest(
        controller_id=node_id,
        incarnation_id=incarnation_id,
        zk_migration_ready=False,
        listeners=[
            ControllerRegistrationRequest.Listener(
                name=endpoint.name,
                host=endpoint.host,
                port=endpoint.port,
                security_protocol=endpoint.security_protocol,
            )
            for endpoint in listeners
        ],
        features=[
            ControllerRegistrationRequest.Feature(
                name=name, min_supported_version=levels.low, max_supported_version=levels.high
            )
            for name, levels in features.items()
        ],
    )


class ControllerRegistrar:
    """A metadata publisher that sends a controller's registration until it appears in the metadata.

    Args:
        channel: the channel to the active controller.
        registration: the request to send.
        is_active: returns whether this node's controller is the active one, in which case nothing is sent.
    """

    def __init__(self, channel: Channel, registration: ControllerRegistrationRequest, *, is_active: Any) -> None:
        self._channel = channel
        self._registration = registration
        self._is_active = is_active
        self._registered = self._stopped = False
        self._send_task: asyncio.Task[None] | None = None

    def __call__(self, delta: MetadataDelta, image: MetadataImage) -> None:
        """Start sending the registration if the new metadata image does not contain it."""
        del delta
        known = image.cluster.controllers.get(self._registration.controller_id)
        self._registered = known is not None and known.incarnation_id == self._registration.incarnation_id
        if not (self._registered or self._stopped) and self._send_task is None and not self._is_active():
            self._send_task = asyncio.get_running_loop().create_task(self._send())

    async def stop(self) -> None:
        """Stop sending for good. Metadata updates continue to arrive until the Raft replica has stopped."""
        self._stopped = True
        if self._send_task is not None:
            self._send_task.cancel()
            await asyncio.wait([self._send_task])

    async def _send(self) -> None:
        from blumfeld.cluster.membership.controller_channel import ControllerUnavailable

        try:
            while not self._registered and not self._is_active():
                try:
                    response = await self._channel.send(self._registration, timeout_ms=TIMEOUT_MS)
                    if response.error_code == ErrorCode.NONE:
                        return
                    _log.warning(
                        "The active controller rejected this controller's registration: %s",
                        ErrorCode(response.error_code).name,
                    )
                except ControllerUnavailable as error:
                    _log.info("This controller is not registered yet: %s", error)
                await asyncio.sleep(RETRY_BACKOFF_S)
        finally:
            self._send_task = None
