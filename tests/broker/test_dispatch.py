"""The middleware chain of a dispatcher."""

from __future__ import annotations

from typing import Any

import pytest

from blumfeld.broker.dispatch import Dispatcher
from blumfeld.broker.middleware.chain import Layer, Middleware
from blumfeld.broker.request_types import Api, Context, Handler, Peer, Start
from blumfeld.protocol.errors import ProtocolError
from blumfeld.protocol.frame import decode_response
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.list_groups import ListGroupsResponse
from tests.broker.listener_harness import list_groups

PEER = Peer(1, "PLAINTEXT", "127.0.0.1", "127.0.0.1", 9092)


class Reject(Middleware):
    def wrap_handler(self, key: ApiKey, handler: Handler) -> Handler:
        assert key is ApiKey.LIST_GROUPS
        return lambda subject, context, request: ListGroupsResponse(error_code=29, groups=[])


class Trace(Middleware):
    def __init__(self, name: str, calls: list[str]) -> None:
        self._name = name
        self._calls = calls
        self.times_composed = 0

    def wrap_start(self, api: Api, start: Start) -> Start:
        return self._traced("start", start)  # type: ignore[no-any-return]

    def wrap_handler(self, key: ApiKey, handler: Handler) -> Handler:
        self.times_composed += 1
        return self._traced("handle", handler)  # type: ignore[no-any-return]

    def _traced(self, stage: str, inner: Any) -> Any:
        def call(*arguments: Any) -> Any:
            self._calls.append(f"{stage} {self._name}")
            return inner(*arguments)

        return call


def new_dispatcher(calls: list[str]) -> Dispatcher:
    def handler(_: Any, context: Context, request: Any) -> ListGroupsResponse:
        calls.append(str(context.principal))
        return ListGroupsResponse(error_code=0, groups=[])

    return Dispatcher(None, {int(ApiKey.LIST_GROUPS): Api(ApiKey.LIST_GROUPS, 0, 5, lambda: handler)})


def send(dispatcher: Dispatcher) -> int:
    """Send a ListGroups request and return the error code of the response."""
    parts = dispatcher.start(PEER, bytearray(list_groups(1)[4:]))
    assert isinstance(parts, list)
    response = b"".join(bytes(part) for part in parts)[4:]
    code: int = decode_response(response, ApiKey.LIST_GROUPS, 0)[1].error_code
    return code


def test_middleware_can_be_added_and_removed_between_requests() -> None:
    calls: list[str] = []
    dispatcher = new_dispatcher(calls)
    assert (send(dispatcher), calls) == (0, ["User:ANONYMOUS"])
    dispatcher.set_middleware(Layer.FAULTS, Reject())
    assert (send(dispatcher), len(calls)) == (29, 1)
    dispatcher.set_middleware(Layer.FAULTS, None)
    assert (send(dispatcher), len(calls)) == (0, 2)


def test_removing_one_layer_keeps_the_others() -> None:
    calls: list[str] = []
    dispatcher = new_dispatcher(calls)
    dispatcher.set_middleware(Layer.AUTHORIZATION, Reject())
    dispatcher.set_middleware(Layer.FAULTS, Middleware())
    dispatcher.set_middleware(Layer.FAULTS, None)
    dispatcher.set_middleware(Layer.QUOTAS, None)
    assert (send(dispatcher), calls) == (29, [])


@pytest.mark.parametrize("step", [1, -1])
def test_layers_run_in_a_fixed_order_regardless_of_installation_order(step: int) -> None:
    calls: list[str] = []
    dispatcher = new_dispatcher(calls)
    for layer in list(Layer)[::step]:
        dispatcher.set_middleware(layer, Trace(layer.name, calls))
    assert send(dispatcher) == 0
    order = ["METRICS", "OBSERVER", "CRASH_TEST", "FAULTS", "WRITTEN_OFFSETS", "EVICTIONS", "QUOTAS"]
    order += ["AUTHORIZATION", "AS_VERSION", "ADVERTISED_LISTENER_CHECK"]
    assert calls == [f"{stage} {name}" for stage in ("start", "handle") for name in order] + ["User:ANONYMOUS"]


def test_the_chain_is_composed_once_per_change() -> None:
    dispatcher, trace = new_dispatcher([]), Trace("quotas", [])
    for changes in (1, 2):
        dispatcher.set_middleware(Layer.QUOTAS, trace)
        assert [send(dispatcher) for _ in range(3)] == [0, 0, 0]
        assert trace.times_composed == changes


def test_an_unsupported_version_is_rejected_before_the_handler_stage() -> None:
    calls: list[str] = []
    dispatcher = new_dispatcher(calls)
    dispatcher.set_middleware(Layer.METRICS, Trace("metrics", calls))
    frame = bytearray(list_groups(1)[4:])
    frame[3] = 6
    with pytest.raises(ProtocolError, match="version 6"):
        dispatcher.start(PEER, frame)
    assert calls == ["start metrics"]
