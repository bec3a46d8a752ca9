"""The control endpoints that list, add and remove injected request faults."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from blumfeld.control.injection.fault import REPLY, REQUEST, Fault
from blumfeld.control.injection.fault_injector import FaultInjector
from blumfeld.control.injection.message_groups import can_name_group
from blumfeld.control.injection.name_lookup import parse_apis, parse_error
from blumfeld.control.node import BadRequest
from blumfeld.env.entropy import SeededEntropy
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from blumfeld.control.node import Node

MAX_DELAY_S = 3600.0


def list_faults(node: Node) -> list[dict[str, Any]]:
    """List this broker's active request faults and the number of times that each has fired."""
    return [fault.to_json() for fault in node.component(FaultInjector).faults]


def add(
    node: Node,
    *,
    api: str = "",
    error: str | None = None,
    applied: bool = False,
    delay: float = 0.0,
    drop: str | None = None,
    close: str | None = None,
    throttle: float = 0.0,
    topic: str | None = None,
    partition: int | None = None,
    client_id: str | None = None,
    group: str | None = None,
    times: int | None = None,
    after: int = 0,
    nth: int | None = None,
    probability: float = 1.0,
    seed: int | None = None,
    id: str | None = None,  # noqa: A002  the argument's name in the HTTP API
) -> dict[str, Any]:
    """Inject a fault into matching client requests: an error, a delay, a drop, a disconnect or a throttle."""
    injector = node.component(FaultInjector)
    for name, direction in ("drop", drop), ("close", close):
        if direction not in (None, REQUEST, REPLY):
            raise BadRequest(
                f"{name} must be {REQUEST} (before the request is applied) or {REPLY} (after it is applied), "
                f"got {direction!r}"
            )
    effects = [name for name, value in {"error": error, "drop": drop, "close": close}.items() if value is not None]
    if len(effects) > 1:
        raise BadRequest(f"{' and '.join(effects)} cannot be combined: add a separate fault for each")
    for name, seconds in ("delay", delay), ("throttle", throttle):
        if not 0 <= seconds <= MAX_DELAY_S:
            raise BadRequest(f"{name} must be between 0 and {MAX_DELAY_S:g} seconds, got {seconds!r}")
    if not effects and not delay and not throttle:
        raise BadRequest("a fault needs an effect: error, delay, drop, close or throttle")
    if applied and error is None:
        raise BadRequest("the `applied` argument requires `error`, the error to return after the request is applied")
    if partition is not None and topic is None:
        raise BadRequest("the `partition` argument requires `topic`")
    if nth is not None:
        if after or times is not None:
            raise BadRequest(
                "the `nth` argument selects a single request and cannot be combined with `after` or `times`"
            )
        after, times = nth - 1, 1
    if after < 0 or (times is not None and times < 1):
        raise BadRequest("the `times` and `nth` arguments must be at least 1, and `after` must be at least 0")
    if not 0 <= probability <= 1:
        raise BadRequest(f"probability must be between 0 and 1, got {probability!r}")
    if any(fault.id == id for fault in injector.faults):
        raise BadRequest(f"a fault with the ID {id!r} is already active: remove it, or omit the `id` argument")
    apis = parse_apis(api)
    without_group = sorted(key.name for key in apis if group is not None and not can_name_group(key))
    if without_group:
        raise BadRequest(
            f"the `group` argument cannot match {' or '.join(without_group)} requests, because they contain no group "
            "ID: use `client_id` instead"
        )
    code = None if error is None else parse_error(error)
    entropy = node.member.env.entropy
    fault = Fault(
        id=id or entropy.token(4).hex(),
        apis=apis,
        client_id=client_id,
        group=group,
        topic=topic,
        partition=partition,
        error=code,
        applied=applied or code is ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND,
        delay_s=delay,
        drop=drop,
        close=close,
        throttle_s=throttle,
        after=after,
        times=times,
        probability=probability,
        entropy=entropy if seed is None else SeededEntropy(seed),
    )
    injector.add(fault)
    return fault.to_json()


# the argument's name in the HTTP API
def remove(node: Node, *, id: str | None = None) -> list[dict[str, Any]]:  # noqa: A002
    """Remove the request fault with the given ID, or all request faults, and return the removed faults."""
    injector = node.component(FaultInjector)
    removed = [
        injector.remove(fault_id) for fault_id in ([fault.id for fault in injector.faults] if id is None else [id])
    ]
    return [fault.to_json() for fault in removed if fault is not None]


def release(node: Node, *, id: str) -> int:  # noqa: A002  the argument's name in the HTTP API
    """Remove a request fault if it is active, end the delays and throttles that it has begun, and count them."""
    return node.component(FaultInjector).release(id)
