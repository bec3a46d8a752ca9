"""Request middleware that applies injected faults and feeds the request log.

The middleware is installed only while a fault, chaos mode or the request log is active.

Invariant: a request that a fault affects is handled in order with the other requests of its connection, even if it is a
produce request, so that responses keep their order.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Protocol, cast
from weakref import WeakSet

from blumfeld.broker.api.fetch import FetchOperation
from blumfeld.broker.middleware.chain import Layer, Middleware
from blumfeld.broker.middleware.client_quota_manager import with_throttle_time
from blumfeld.broker.request_types import OrderedResponse
from blumfeld.concurrency.awaitables import maybe_await
from blumfeld.control.injection.error_injection import affected_partitions, inject_error
from blumfeld.control.injection.fault import REPLY, REQUEST
from blumfeld.control.injection.message_groups import request_groups
from blumfeld.control.node import BadRequest
from blumfeld.protocol.errors import ProtocolError
from blumfeld.protocol.keys import ApiKey

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context
    from blumfeld.broker.request_types import AnyResponse, Handler
    from blumfeld.control.injection.fault import Fault
    from blumfeld.control.injection.request_log import RequestLog
    from blumfeld.control.node import Node


class ChaosMode(Protocol):
    """The interface of chaos mode, which `evidence/chaos.py` implements."""

    test: str | None

    def affects(self, key: ApiKey) -> bool: ...

    def handle(self, handler: Handler, broker: Broker, context: Context, request: Any) -> Any: ...

    def to_json(self) -> dict[str, Any]: ...


class FaultInjector(Middleware):
    """The middleware that injects faults into a broker's client requests and logs the requests."""

    def __init__(self, node: Node) -> None:
        if node.set_middleware is None:
            raise BadRequest(f"node {node.member.node_id} is a controller-only node and has no clients")
        self._set_middleware = node.set_middleware
        self._broker = cast("Broker", node.member)
        self._faults: dict[str, Fault] = {}
        self._removed: WeakSet[Fault] = WeakSet()
        """The removed faults to which a request in progress or a throttled connection still refers."""
        self._log: RequestLog | None = None
        self._is_only_tracking = False
        self.chaos: ChaosMode | None = None
        node.on_stop.append(self.clear)

    @property
    def faults(self) -> list[Fault]:
        """The active request faults, oldest first."""
        return list(self._faults.values())

    def add(self, fault: Fault) -> None:
        """Activate a request fault.

        If several faults would fire for a request, only the one that was added first is applied.
        """
        self._faults[fault.id] = fault
        self._update_middleware()
        if not fault.apis or ApiKey.FETCH in fault.apis:
            self._broker.purgatory.expire_matching(is_fetch)  # complete the waiting fetches, which would miss the fault

    def remove(self, fault_id: str) -> Fault | None:
        """Remove a request fault and return it, or None if the ID is unknown.

        If the fault has the `drop` effect, the requests that it was holding are released. A connection on which the
        fault dropped a response is closed. Delays and throttles that have begun continue, unless `release` ends them.
        """
        fault = self._faults.pop(fault_id, None)
        if fault is not None:
            fault.removed.set()
            self._removed.add(fault)
            self._update_middleware()
        return fault

    def release(self, fault_id: str) -> int:
        """Remove a fault if it is active, end the delays and throttles that it has begun, and return their number."""
        self.remove(fault_id)
        count = 0
        for fault in self._removed:
            if fault.id == fault_id:
                fault.is_released = True
                count += len(fault.holds)
                while fault.holds:
                    end_wait = fault.holds.pop()
                    end_wait()
        return count

    def clear(self) -> None:
        """Remove all request faults."""
        for fault in self.faults:
            self.remove(fault.id)

    def set_chaos(self, chaos: ChaosMode | None) -> None:
        """Start or replace chaos mode, or stop it if `chaos` is None.

        Chaos mode affects a request only if no other fault fires for it.
        """
        self.chaos = chaos
        self._update_middleware()

    def log(self, factory: type[RequestLog], *, for_tracking: bool = False) -> RequestLog:
        """Return the request log. The first call starts request logging.

        The test kit tracks clients on its own initiative, which a user's log must not show. The entries therefore
        begin at the first call without `for_tracking`.
        """
        if self._log is None:
            self._log, self._is_only_tracking = factory(self._broker), for_tracking
            self._update_middleware()
        elif self._is_only_tracking and not for_tracking:
            self._log.entries.clear()
            self._is_only_tracking = False
        return self._log

    def stop_log(self) -> None:
        """Stop request logging and discard the log."""
        self._log = None
        self._update_middleware()

    def _update_middleware(self) -> None:
        is_needed = self._faults or self._log is not None or self.chaos is not None
        self._set_middleware(Layer.FAULTS, self if is_needed else None)

    def wrap_handler(self, key: ApiKey, handler: Handler) -> Handler:
        faults = [fault for fault in self.faults if not fault.apis or key in fault.apis]
        log = self._log
        chaos = self.chaos if self.chaos is not None and self.chaos.affects(key) else None
        if not faults and log is None and chaos is None:
            return handler

        def handle(broker: Broker, context: Context, request: Any) -> Any:
            if key is ApiKey.API_VERSIONS and context.header.correlation_id == -1:
                return handler(broker, context, request)  # an unsupported ApiVersions version
            entry = None if log is None else log.begin(context, request)
            for fault in faults:
                if fault.should_fire(
                    key,
                    context.client_id,
                    partial(affected_partitions, broker, request, fault),
                    lambda: request_groups(request),
                    request,
                ):
                    response: Any = OrderedResponse(apply_fault(fault, handler, broker, context, request))
                    break
            else:
                response = (
                    handler(broker, context, request)
                    if chaos is None
                    else chaos.handle(handler, broker, context, request)
                )
            return response if log is None or entry is None else log.record_response(entry, context, request, response)

        return handle


def is_fetch(attempt: Any) -> bool:
    """Return whether a purgatory callback belongs to a delayed fetch."""
    return isinstance(getattr(attempt, "__self__", None), FetchOperation)


async def apply_fault(
    fault: Fault, handler: Handler, broker: Broker, context: Context, request: Any
) -> AnyResponse | None:
    """Handle a request with an injected fault, and return the response if there is one.

    Raises ProtocolError if the fault closes the connection.
    """
    if fault.delay_s and not fault.is_released:
        await _delay(fault)
    if fault.drop == REQUEST:
        await fault.removed.wait()  # the request arrives late, as after a network partition
    if fault.close == REQUEST:
        raise ProtocolError("injected fault: the connection was closed before the request was handled")
    if fault.error is None:
        response: AnyResponse | None = await maybe_await(handler(broker, context, request))
    else:
        response = await inject_error(fault, handler, broker, context, request)
    if fault.drop == REPLY:
        await fault.removed.wait()
    if REPLY in (fault.drop, fault.close):
        raise ProtocolError("injected fault: the request was handled and its response was dropped")
    if fault.throttle_s and not fault.is_released:
        return _throttle(fault, context, response)
    return response


async def _delay(fault: Fault) -> None:
    released = asyncio.Event()
    fault.holds.add(released.set)
    try:
        with suppress(TimeoutError):
            async with asyncio.timeout(fault.delay_s):
                await released.wait()
    finally:
        fault.holds.discard(released.set)


def _throttle(fault: Fault, context: Context, response: AnyResponse | None) -> AnyResponse | None:
    if pause := context.peer.mute(fault.throttle_s):
        end_pause = pause.end
        fault.holds.add(end_pause)
        pause.when_done(lambda: fault.holds.discard(end_pause))
    return with_throttle_time(context, response, round(fault.throttle_s * 1000))
