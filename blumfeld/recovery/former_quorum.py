"""Check that all controllers of a cluster are stopped before its quorum is rebuilt.

A rebuild with a running controller would create a second quorum.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from blumfeld.cluster.raft.history import leader_query
from blumfeld.cluster.raft.rpc import fetches
from blumfeld.config.listeners import controllers_listener, is_wildcard_address, parse_bootstrap, parse_listeners
from blumfeld.node.errors import StartError
from blumfeld.node.inter_broker_security import access_to_controllers
from blumfeld.node.plan import LOOPBACK
from blumfeld.protocol.errors import ErrorCode, ProtocolError
from blumfeld.recovery.stored_metadata import read_metadata
from blumfeld.rpc.connection_pool import AddressPool
from blumfeld.rpc.node_client import NodeConnectionError, probe

if TYPE_CHECKING:
    from collections.abc import Sequence

    from blumfeld.recovery.nodes import StoppedNode

TIMEOUT_MS = 3_000


async def require_quorum_down(nodes: Sequence[StoppedNode]) -> None:
    """Raise StartError if a controller of this cluster may still be running.

    Every controller in the stored metadata and the configuration is probed.
    """
    node = next(node for node in nodes if node.log_dirs)
    env, config = node.env, node.config
    links = AddressPool(
        env, client_id="recover", access=access_to_controllers(config, parse_listeners(config), env, is_alone=True)
    )

    async def finding(host: str, port: int) -> str | None:
        if await probe(env, host, port, timeout_ms=TIMEOUT_MS) is not None:
            return None
        try:
            request = fetches.write_fetch(leader_query(), node.cluster_id)
            response = await links.send(host, port, request, timeout_ms=TIMEOUT_MS)
        except (NodeConnectionError, ProtocolError) as error:
            return f"{host}:{port} accepts connections and may be a controller of this cluster ({error})"
        is_foreign = response.error_code == ErrorCode.INCONSISTENT_CLUSTER_ID
        return None if is_foreign else f"the controller at {host}:{port} still responds"

    try:
        findings = await asyncio.gather(*(finding(*address) for address in sorted(_addresses(nodes))))
    finally:
        links.close()
    if any(findings):
        raise StartError(
            f"cannot rebuild the quorum: {'; '.join(filter(None, findings))}. Stop all controllers first. If a "
            "majority of the controllers still have their metadata logs, no rebuild is needed. To run a copy of a "
            "cluster while the original cluster is running, use `blumfeld recover copy`"
        )


def _addresses(nodes: Sequence[StoppedNode]) -> set[tuple[str, int]]:
    found: set[tuple[str, int]] = set()
    for node in nodes:
        found.update(parse_bootstrap(node.config))
        voters = [*node.static_voters, *(read_metadata(node).found.voters if node.log_dirs else ())]
        # A sole voter without a controller listener has a placeholder address that is never bound.
        listens = bool(parse_listeners(node.config).controller)
        found.update((e.host, e.port) for v in voters if listens or v.id != node.id for e in v.endpoints[:1])
        # A voter's first listener may be on a network that this node cannot reach.
        listener = controllers_listener(node.config)[0]
        found.update((e.host, e.port) for v in voters if v.id != node.id for e in v.endpoints if e.name == listener)
    return {(LOOPBACK if is_wildcard_address(host) else host, port) for host, port in found if port}
