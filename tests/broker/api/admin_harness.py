"""A broker for metadata and admin API tests, with a synchronous controller and no replicas.

Set `admin.behind = True` to stop committed metadata from reaching the broker until `admin.catch_up()` is called.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Mapping
from typing import Any, Self, cast

from blumfeld.broker.context import Broker, Context
from blumfeld.broker.metadata.published_image import publish
from blumfeld.broker.metadata.recently_fenced import RecentlyFenced
from blumfeld.broker.request_types import Peer
from blumfeld.cluster.membership.controller_channel import ControllerUnavailable
from blumfeld.cluster.metadata.cluster import ClusterImage
from blumfeld.cluster.metadata.delta import difference
from blumfeld.cluster.replica.follower_state import Membership
from blumfeld.cluster.replica.purgatory import Purgatory
from blumfeld.config.kafka_config import Config, Layer
from blumfeld.env.clock import ManualClock, SystemClock
from blumfeld.env.environment import Env
from blumfeld.protocol.messages.header import RequestHeader
from blumfeld.protocol.schema import Request
from tests.cluster.controller.harness import CLUSTER_ID, Controller


class Channel:
    """An in-process controller channel that records its requests."""

    def __init__(self, admin: Admin) -> None:
        self._admin = admin
        self.is_available = True
        self.leader_id: int | None = 9
        self.requests: list[Request] = []

    async def send(self, request: Request, *, timeout_ms: float) -> Any:
        return self._handle(request, None)

    async def forward(self, request: Request, header: RequestHeader, **_: Any) -> Any:
        return self._handle(request, header.request_api_version)

    def _handle(self, request: Request, version: int | None) -> Any:
        self.requests.append(request)
        if not self.is_available:
            raise ControllerUnavailable("no active controller")
        response = self._admin.controller.send(request, version)
        if not self._admin.behind:
            self._admin.catch_up()
        return response


class OffsetsTopic:
    def __init__(self) -> None:
        self.wanted = 0

    async def ensure(self, timeout_ms: int) -> bool:
        self.wanted += 1
        return True


class Groups:
    def __init__(self) -> None:
        self.topic = OffsetsTopic()


class Replicas:
    """A fake replica manager that only tracks which brokers are reachable."""

    def __init__(self, node_id: int) -> None:
        self.membership = Membership(node_id, ClusterImage())


class Admin:
    """A broker under test together with its controller."""

    def __init__(self, node_id: int = 1, properties: Mapping[str, str] | None = None, **settings: Any) -> None:
        self.controller = Controller(properties, **settings)
        self.channel = Channel(self)
        self.groups = Groups()
        self.replicas = Replicas(node_id)
        self.behind = False
        self.clock = ManualClock()
        self.broker = Broker(
            env=Env.real(),
            static_config=Config([Layer("test", properties or {})]),
            node_id=node_id,
            cluster_id=CLUSTER_ID,
            image=self.controller.image,
            replicas=cast("Any", self.replicas),
            groups=cast("Any", self.groups),
            controller=cast("Any", self.channel),
            purgatory=Purgatory(SystemClock()),
            fetch_sessions=cast("Any", None),
            recently_fenced=RecentlyFenced(self.clock),
        )
        self.listener = "PLAINTEXT"

    def with_brokers(self, *broker_ids: int, **changes: Any) -> Self:
        self.controller.with_brokers(*broker_ids, **changes)
        self.catch_up()
        return self

    def with_topic(self, name: str, *args: Any, **changes: Any) -> Self:
        self.controller.with_topic(name, *args, **changes)
        self.catch_up()
        return self

    def catch_up(self) -> None:
        """Apply the committed metadata to the broker."""
        delta = difference(self.broker.image, self.controller.image)
        if delta.cluster is not None:
            self.broker.recently_fenced.apply(delta.cluster)
        publish(self.broker, self.controller.image)

    def context(self, request: Request, version: int | None = None) -> Context:
        high = type(request).VERSIONS.high
        header = RequestHeader(
            request_api_key=type(request).KEY,
            request_api_version=high if version is None else version,
            correlation_id=1,
            client_id="test",
        )
        return Context(header, Peer(1, self.listener, "127.0.0.1", "localhost", 19092))

    async def call(self, handler: Callable[..., Any], request: Request, version: int | None = None) -> Any:
        """Call `handler` and return its response as a client of `version` decodes it."""
        context = self.context(request, version)
        decoded = type(request).decode(request.encode(context.api_version), context.api_version)
        response = handler(self.broker, context, decoded)
        if inspect.isawaitable(response):
            response = await response
        encoded = b"".join(map(bytes, response.encode_parts(context.api_version)))
        return type(request).RESPONSE.decode(encoded, context.api_version)
