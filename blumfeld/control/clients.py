"""The `clients` endpoint, which describes a broker's client connections."""

from __future__ import annotations

from itertools import chain, islice
from typing import TYPE_CHECKING, Any, Final

from blumfeld.control.deeds import Deeds
from blumfeld.control.fault import is_ours
from blumfeld.control.request_log import RequestLog, Who
from blumfeld.control.wire import Wire

if TYPE_CHECKING:
    from collections.abc import Awaitable

    from blumfeld.broker.dispatch import Peer
    from blumfeld.control.node import Node

MOST_SHOWN: Final = 500
"""The maximum number of connections in a response. The most recently active ones are included first."""


def list_clients(node: Node, *, topic: str | None = None) -> Awaitable[list[dict[str, Any]]]:
    """List open and recently closed client connections and their activity since request logging began.

    With `topic`, list only the connections that produced to or fetched from that topic.
    """
    log = node.part(Wire).log(RequestLog)
    known, peers = list(log.known.values()), [peer for listener in node.listeners for peer in listener.peers]
    # on the worker thread, because there may be thousands
    return node.member.computing.do(lambda: _described(known, peers, topic))


def _described(known: list[tuple[Who, Deeds]], peers: list[Peer], topic: str | None) -> list[dict[str, Any]]:
    there = {(peer.listener, peer.connection_id) for peer in peers}
    active = {who[:2] for who, _ in known}
    silent = ((Who.at(peer), Deeds()) for peer in peers if (peer.listener, peer.connection_id) not in active)
    found = (
        (who, deeds)
        for who, deeds in chain(reversed(known), () if topic else silent)
        if (topic is None or topic in deeds.writes or topic in deeds.reads) and not is_ours(who.introduction.client_id)
    )
    return [
        {
            "client_id": who.introduction.client_id,
            "software": who.introduction.software,
            "version": who.introduction.version,
            "host": who.host,
            "port": who.port,
            "user": str(who.principal),
            "listener": who.listener,
            "connection": who.connection_id,
            "open": who[:2] in there,
            **deeds.described(),
        }
        for who, deeds in islice(found, MOST_SHOWN)
    ]
