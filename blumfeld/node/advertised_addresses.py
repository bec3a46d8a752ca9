"""Selection and validation of the addresses at which other nodes reach this node.

As in Apache Kafka, a listener bound to all interfaces is registered under the host's canonical name. If that name does
not resolve, or resolves only to loopback, the listener is registered under the source IP address of this host's route
to the metadata quorum. If the quorum has only loopback addresses, or no other node can join the cluster, the loopback
address is registered without any DNS lookup.

Clients are handled separately: without `advertised.listeners`, they receive the address that they connected to.
"""

from __future__ import annotations

import asyncio
import logging
import socket
from collections.abc import Awaitable, Iterable
from typing import TYPE_CHECKING, TypeVar

from blumfeld.config.listeners import (
    Endpoint,
    controllers_listener,
    is_loopback,
    is_wildcard_address,
    parse_bootstrap,
    parse_voters,
)
from blumfeld.env.resolver import is_ip_address
from blumfeld.node.errors import StartError

if TYPE_CHECKING:
    from blumfeld.cluster.metadata.cluster import ClusterImage
    from blumfeld.cluster.metadata.cluster import Endpoint as RegisteredEndpoint
    from blumfeld.config.kafka_config import Config
    from blumfeld.config.listeners import Listeners
    from blumfeld.env.resolver import Resolver

_log = logging.getLogger("blumfeld")
_T = TypeVar("_T")

LOOPBACK = "127.0.0.1"
_LOCALHOST = ("localhost", LOOPBACK, "::1")
LOOKUP_TIMEOUT_S = 2.0
"""The timeout of each DNS lookup during startup."""


def with_advertised_host(endpoints: Iterable[Endpoint], host: str) -> tuple[Endpoint, ...]:
    """Return the endpoints with each wildcard address replaced by `host`."""
    return tuple(end._replace(host=host) if is_wildcard_address(end.host) else end for end in endpoints)


async def controller_endpoints(
    config: Config, listeners: Listeners, node_id: int, names: Resolver
) -> tuple[Endpoint, ...]:
    """Return the advertised controller listeners. If the first has no host, it gets this node's static voter address.

    The other nodes already use that address, whereas the host's own name may be unknown to them (KAFKA-20380).
    """
    endpoints = listeners.controller_advertised
    if not any(is_wildcard_address(end.host) for end in endpoints):
        return endpoints
    voter = next((voter for voter in parse_voters(config) if voter.id == node_id), None)
    if voter is None or not voter.port or is_wildcard_address(voter.host):
        return endpoints
    broker_hosts = [
        listeners.advertised_for(end).host for end in listeners.broker if end.name == listeners.inter_broker
    ]
    is_loopback_broker = any(is_loopback(host) and not is_wildcard_address(host) for host in broker_hosts)
    if is_loopback_broker and not is_loopback(voter.host) and await _is_remote(names, voter.host):
        # Given a NAT address, `check_broker_reachable` would stop the other loopback brokers of this host.
        return endpoints
    first, _ = controllers_listener(config)
    return tuple(
        end._replace(host=voter.host, port=voter.port) if end.name == first and is_wildcard_address(end.host) else end
        for end in endpoints
    )


async def own_host(config: Config, listeners: Listeners, names: Resolver) -> str:
    """Return the host name to register for listeners that are bound to all interfaces."""
    advertised = map(listeners.advertised_for, listeners.broker)
    if not any(is_wildcard_address(end.host) for end in (*advertised, *listeners.controller_advertised)):
        return LOOPBACK  # the value is not used
    servers = _servers(config)
    if all(map(is_loopback, servers)) and (servers or not listeners.controller):
        return LOOPBACK
    own = await _own_name(names)
    if own is not None:
        return own
    found = await asyncio.gather(*(_addresses(names, server) for server in servers))
    for address in (address for addresses in found for address in addresses):
        local_address = names.source_address_for(address)
        if local_address is not None and not is_loopback(local_address):
            return local_address
    if not servers:
        return LOOPBACK
    host = socket.gethostname()
    _log.warning(
        "Advertising this node to other nodes as %s, but they may be unable to connect: that host name does not "
        "resolve to a non-loopback address of this host. Set advertised.listeners to addresses that the other nodes "
        "can reach",
        host,
    )
    return host


async def is_own_quorum(config: Config, listeners: Listeners, names: Resolver) -> bool:
    """Return whether `controller.quorum.bootstrap.servers` is empty or lists only this node's own addresses."""
    own = {(end.host, end.port) for end in (*listeners.controller, *listeners.controller_advertised)}
    for host, port in parse_bootstrap(config):
        if (host, port) in own:
            continue
        is_own_port = any(own_port == port for _, own_port in own)
        if not is_own_port or not any([await _accepts(names, end.host, host) for end in listeners.controller]):
            return False
    return True


async def _accepts(names: Resolver, bound: str, host: str) -> bool:
    """Return whether a listener that is bound to the address `bound` receives the connections made to `host`.

    A matching port number is not enough, because another process on this machine can listen on that port at another
    address, such as 127.0.0.2.
    """
    if is_wildcard_address(bound):
        return await _is_local(names, host)
    if bound in _LOCALHOST and host in (*_LOCALHOST, socket.gethostname()):
        return True
    return not set(await _addresses(names, bound)).isdisjoint(await _addresses(names, host))


async def check_controller_reachable(config: Config, listeners: Listeners, node_id: int, names: Resolver) -> None:
    """Raise StartError if this controller advertises a loopback address but has peers on other hosts."""
    others = [voter.host for voter in parse_voters(config) if voter.id != node_id]
    others += [host for host, _ in parse_bootstrap(config)]
    for end in listeners.controller_advertised:
        if is_wildcard_address(end.host) or not is_loopback(end.host):
            continue
        for other in others:
            if not is_loopback(other) and await _is_remote(names, other):
                raise StartError(
                    f"This controller advertises the loopback address {end}, which the controller on the "
                    f"host {other} cannot reach. Set `listeners` or advertised.listeners to a non-loopback "
                    "address of this host"
                )


async def check_broker_reachable(cluster: ClusterImage, own_id: int, own: RegisteredEndpoint, names: Resolver) -> None:
    """Check that brokers on other hosts can reach this broker's registered address.

    Raise StartError if the address is a loopback address and another broker is on a different host. A broker is on a
    different host if its inter-broker or controller listener has a remote address. A broker that registered a loopback
    address with the same port as this broker is also assumed to be on a different host.
    """
    if not is_loopback(own.host):
        return
    for broker in cluster.brokers.values():
        end = broker.listeners.get(own.name)
        if broker.id == own_id or broker.fenced or end is None:
            continue
        controller = cluster.controllers.get(broker.id)
        hosts = [end.host, *(() if controller is None else (e.host for e in controller.listeners.values()))]
        is_clash = is_loopback(end.host) and end.port == own.port
        if is_clash or any([not is_loopback(host) and await _is_remote(names, host) for host in hosts]):
            raise StartError(
                f"The inter-broker listener {own.name} is registered as {own.host}:{own.port}, which broker "
                f"{broker.id} cannot reach from another host. Set advertised.listeners to a non-loopback "
                f"address for {own.name}, or use a separate inter-broker listener "
                "(inter.broker.listener.name)"
            )


def _servers(config: Config) -> list[str]:
    """Return the hosts of the configured quorum voters and bootstrap servers."""
    return list(
        dict.fromkeys([*(voter.host for voter in parse_voters(config)), *(host for host, _ in parse_bootstrap(config))])
    )


async def _own_name(names: Resolver) -> str | None:
    """Return this host's canonical name if it resolves to a local non-loopback address, otherwise None."""
    name = await _with_timeout(names.canonical_host_name())
    if name is None or is_loopback(name):
        return None
    addresses = await _addresses(names, name)
    return name if any(names.is_local_address(address) and not is_loopback(address) for address in addresses) else None


async def _is_local(names: Resolver, host: str) -> bool:
    if is_loopback(host) or host == socket.gethostname():
        return True
    return any(is_loopback(address) or names.is_local_address(address) for address in await _addresses(names, host))


async def _is_remote(names: Resolver, host: str) -> bool:
    """Return whether `host` can be resolved and none of its addresses belongs to this machine."""
    addresses = await _addresses(names, host)
    return bool(addresses) and not any(is_loopback(address) or names.is_local_address(address) for address in addresses)


async def _addresses(names: Resolver, host: str) -> list[str]:
    """Resolve `host`, or return an empty list if the lookup fails or times out."""
    return [host] if is_ip_address(host) else await _with_timeout(names.addresses(host)) or []


async def _with_timeout(lookup: Awaitable[_T]) -> _T | None:
    try:
        async with asyncio.timeout(LOOKUP_TIMEOUT_S):
            return await lookup
    except (OSError, ValueError):  # TimeoutError is an OSError
        return None
