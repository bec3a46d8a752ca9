"""Dispatch a request frame: check its API key and version, decode it and call its handler.

Broker and controller listeners both use `Dispatcher`, with different API tables.

A handler is called as `handler(subject, context, request)`, where `subject` is the `Broker` or the `ControllerNode`.
The handler returns a response (possibly already encoded), `None` if no response is sent (Produce with acks=0), or an
awaitable of either. A synchronous result creates no future or task. A request that is slow to decode
(`network/large_requests.py`) is decoded in a worker thread and blocks later requests on its connection until it
completes.

An unknown API key, an unsupported version or an undecodable body raises `ProtocolError`, which closes the connection as
in Apache Kafka. However, an ApiVersions request with an unknown version gets a version 0 response instead (KIP-511).
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

import struct
from collections.abc import Awaitable, Mapping
from typing import TYPE_CHECKING, Final

from blumfeld.broker.network.large_requests import LARGE_REQUEST_BYTES, is_slow_to_decode, produce_acks
from blumfeld.broker.request_types import (
    AnyResponse,
    Api,
    Context,
    Handler,
    OrderedResponse,
    Peer,
    PendingResponse,
    Start,
)
from blumfeld.concurrency.executor import ThreadPool
from blumfeld.env.shielding import shield
from blumfeld.env.threads import RealThreads, Threads
from blumfeld.protocol.errors import ProtocolError
from blumfeld.protocol.frame import EncodedResponse, decode_request_header, encode_response
from blumfeld.protocol.keys import ApiKey, request_class
from blumfeld.protocol.primitives import Buffer
from blumfeld.protocol.schema import Request, Response

if TYPE_CHECKING:
    from blumfeld.broker.middleware.chain import Layer, Middleware


_key_and_version: Final = struct.Struct(">hh").unpack_from
PRODUCE_KEY: Final = int(ApiKey.PRODUCE)

DROPPABLE_APIS: Final = frozenset(
    key
    for key in ApiKey
    if key.name.startswith(("DESCRIBE_", "LIST_"))
    or key
    in (
        ApiKey.API_VERSIONS,
        ApiKey.FETCH,
        ApiKey.FIND_COORDINATOR,
        ApiKey.HEARTBEAT,
        ApiKey.JOIN_GROUP,
        ApiKey.METADATA,
        ApiKey.OFFSET_FETCH,
        ApiKey.OFFSET_FOR_LEADER_EPOCH,
        ApiKey.SYNC_GROUP,
    )
)
"""The APIs whose requests are dropped if the client disconnects: reads, and classic group membership requests."""


class Dispatcher:
    """A router that passes the requests of one listener through the middleware to their handlers.

    Args:
        subject: The first argument of every handler: a `Broker` or a `ControllerNode`.
        table: The supported APIs by key.
        threads: The source of the thread that decodes large requests. Real threads by default.
    """

    def __init__(self, subject: object, table: Mapping[int, Api], threads: Threads | None = None) -> None:
        self._subject = subject
        self._table = table
        self._middleware: dict[Layer, Middleware] = {}
        self._routes: dict[int, Start] = {}
        self._decoding = ThreadPool(threads or RealThreads(), "decoder")

    def set_middleware(self, layer: Layer, middleware: Middleware | None) -> None:
        """Install `middleware` at position `layer` of the chain, or remove that layer if `middleware` is None.

        Running requests are unaffected. The dispatcher caches each handler after wrapping it in the middleware. If a
        middleware changes which APIs it wraps, install it again to clear that cache.
        """
        if middleware is None:
            self._middleware.pop(layer, None)
        else:
            self._middleware[layer] = middleware
        self._routes.clear()

    def can_pipeline(self, frame: bytearray) -> bool:
        """Return whether a frame is a Produce request, the only type that can be pipelined.

        Such a request may start while earlier Produce requests wait for replication.
        """
        return frame[0] << 8 | frame[1] == PRODUCE_KEY

    def is_droppable(self, frame: bytearray) -> bool:
        """Return whether a request can be dropped if its client has disconnected."""
        return _key_and_version(frame)[0] in DROPPABLE_APIS

    def start(self, peer: Peer, frame: bytearray, waited_s: float = 0.0) -> list[Buffer] | PendingResponse | None:
        """Decode a request and call its handler.

        Return the encoded response, a `PendingResponse`, or None if no response is sent. `waited_s` is the time that
        the connection spent in the scheduler's queue, for request metrics.
        """
        key, version = _key_and_version(frame)
        route = self._routes.get(key) or self._compose(key)
        return route(peer, frame, version, waited_s)

    def _compose(self, key: int) -> Start:
        """Load the handler of an API, wrap it in the middleware, and cache the result."""
        api = self._table.get(key)
        if api is None:
            raise ProtocolError(f"unsupported API key {key}")
        request_type = request_class(api.key)
        # Produce advertises versions that it cannot decode (KAFKA-18659).
        api = Api(api.key, max(api.first_version, request_type.VERSIONS.low), api.last_version, api.load)
        innermost_first = [self._middleware[layer] for layer in sorted(self._middleware, reverse=True)]
        handler = api.load()
        for middleware in innermost_first:
            handler = middleware.wrap_handler(api.key, handler)
        route = self._decoder(api, request_type, handler)
        for middleware in innermost_first:
            route = middleware.wrap_start(api, route)
        self._routes[key] = route
        return route

    def _decoder(self, api: Api, request_type: type[Request], handler: Handler) -> Start:
        """Return the function that checks the version of a request, decodes it and calls `handler`."""
        subject, key, first_version, last_version = self._subject, int(api.key), api.first_version, api.last_version
        decode = request_type.decode

        def start(peer: Peer, frame: bytearray, version: int, waited_s: float) -> list[Buffer] | PendingResponse | None:
            if not first_version <= version <= last_version:
                if key != ApiKey.API_VERSIONS:
                    raise _unsupported_version(api, version, frame)
                return self._unsupported_api_versions(peer, frame, handler)
            header, body = decode_request_header(frame)
            if len(body) > LARGE_REQUEST_BYTES and is_slow_to_decode(key, version, body):
                pending = PendingResponse(version, header.correlation_id, allows_pipelining=False)
                # The client may disconnect before the request is decoded.
                pending.survives_half_close = key == PRODUCE_KEY and produce_acks(body, version) == 0
                handling = self._decode_and_handle(request_type, handler, Context(header, peer), body)
                pending.wait_for(handling if self.is_droppable(frame) else shield(handling, expected=(ProtocolError,)))
                return pending
            request = decode(body, version)
            response = handler(subject, Context(header, peer), request)
            if isinstance(response, (Response, EncodedResponse)):
                return encode_response(header.correlation_id, version, response)
            if response is None:
                return None
            pending = _wait(response, version, header.correlation_id, is_produce=key == PRODUCE_KEY)
            pending.survives_half_close = key == PRODUCE_KEY and getattr(request, "acks", None) == 0
            return pending

        return start

    async def _decode_and_handle(
        self, request_type: type[Request], handler: Handler, context: Context, body: memoryview
    ) -> AnyResponse | None:
        """Decode a large request in a worker thread, call its handler and return the response."""
        request = await self._decoding.do(lambda: request_type.decode(body, context.api_version))
        response = handler(self._subject, context, request)
        return await response if isinstance(response, Awaitable) else response

    def _unsupported_api_versions(self, peer: Peer, frame: bytearray, handler: Handler) -> list[Buffer]:
        """Respond to an unsupported ApiVersions version with a version 0 response (KIP-511)."""
        correlation_id = int.from_bytes(frame[4:8], "big", signed=True)
        context = Context.without_header(peer, ApiKey.API_VERSIONS, _key_and_version(frame)[1])
        request = request_class(ApiKey.API_VERSIONS)()
        response = handler(self._subject, context, request)
        assert isinstance(response, (Response, EncodedResponse))
        return encode_response(correlation_id, 0, response)


def _unsupported_version(api: Api, version: int, frame: bytearray) -> ProtocolError:
    """Return the exception that closes a connection whose request has an unsupported version.

    If the client is too old, the message names the client and the fix.
    """
    problem = (
        f"{api.key.name} version {version} is not supported; the supported versions are {api.first_version} to "
        f"{api.last_version}"
    )
    if not 0 <= version < api.first_version:
        return ProtocolError(problem)
    client_id = decode_request_header(frame)[0].client_id or ""
    return ProtocolError(
        f"client {client_id[:60]!r} is too old: {problem} (as in Apache Kafka 4). Upgrade the client to a"
        " release that supports Kafka 2.1 or later, or remove its pinned version (api_version in kafka-python,"
        " Version in sarama)"
    )


def _wait(
    response: Awaitable[AnyResponse | None], version: int, correlation_id: int, *, is_produce: bool
) -> PendingResponse:
    pending = PendingResponse(version, correlation_id, allows_pipelining=is_produce)
    if isinstance(response, OrderedResponse):
        pending.allows_pipelining = False
        response = response.response
    pending.wait_for(response)
    return pending
