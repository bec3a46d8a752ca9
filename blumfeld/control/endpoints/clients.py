"""The `clients` endpoint, which describes a broker's client connections."""

from __future__ import annotations

from itertools import chain, islice
from typing import TYPE_CHECKING, Any, Final

from blumfeld.control.injection.connection_activity import ConnectionActivity
from blumfeld.control.injection.fault import is_internal_client
from blumfeld.control.injection.fault_injector import FaultInjector
from blumfeld.control.injection.request_log import ClientIdentity, RequestLog

if TYPE_CHECKING:
    from collections.abc import Awaitable

    from blumfeld.broker.request_types import Peer
    from blumfeld.control.node import Node

MAX_CONNECTIONS: Final = 500
"""The maximum number of connections in a response. The most recently active ones are included first."""


def list_clients(node: Node, *, topic: str | None = None) -> Awaitable[list[dict[str, Any]]]:
    """List open and recently closed client connections and their activity since request logging began.

    With `topic`, list only the connections that produced to or fetched from that topic.
    """
    log = node.component(FaultInjector).log(RequestLog)
    known, peers = list(log.connections.values()), [peer for listener in node.listeners for peer in listener.peers]
    # on the worker thread, because there may be thousands
    return node.member.worker_pool.do(lambda: _describe(known, peers, topic))


def _describe(
    known: list[tuple[ClientIdentity, ConnectionActivity]], peers: list[Peer], topic: str | None
) -> list[dict[str, Any]]:
    open_keys = {(peer.listener, peer.connection_id) for peer in peers}
    active = {identity[:2] for identity, _ in known}
    idle = (
        (ClientIdentity.from_peer(peer), ConnectionActivity())
        for peer in peers
        if (peer.listener, peer.connection_id) not in active
    )
    found = (
        (identity, activity)
        for identity, activity in chain(reversed(known), () if topic else idle)
        if (topic is None or topic in activity.writes or topic in activity.reads)
        and not is_internal_client(identity.introduction.client_id)
    )
    return [
        {
            "client_id": identity.introduction.client_id,
            "software": identity.introduction.software,
            "version": identity.introduction.version,
            "host": identity.host,
            "port": identity.port,
            "user": str(identity.principal),
            "listener": identity.listener,
            "connection": identity.connection_id,
            "open": identity[:2] in open_keys,
            **activity.to_json(),
        }
        for identity, activity in islice(found, MAX_CONNECTIONS)
    ]
