"""Derive default listener and metrics addresses from the addresses that the user configured.

This covers `listeners` when only `advertised.listeners` is set, the `--port` option, and several brokers that are
started from one configuration.

Invariant: if `listeners` is derived, the broker listens on the requested port and on every unprivileged port that it
advertises.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from blumfeld.config.kafka_config import IMAGE, PLAN, Config, Layer
from blumfeld.config.listeners import (
    Endpoint,
    format_address,
    is_loopback,
    parse_bootstrap,
    parse_listeners,
    parse_voters,
    split_address,
)
from blumfeld.config.values import ConfigError

DEFAULT_CONTROLLER_PORT = 9093
FIRST_UNPRIVILEGED_PORT = 1024
"""The first unprivileged port. A lower advertised port is assumed to belong to a proxy or a port mapping."""
_MAP = "listener.security.protocol.map"
_METRICS = "blumfeld.metrics.port"
_LOOPBACK = "127.0.0.1"


class _Address(NamedTuple):
    name: str
    host: str
    port: int

    def __str__(self) -> str:
        return f"{self.name}://{format_address(self.host, self.port)}"


def derive_addresses(config: Config, port: int | None = None) -> Config:
    """Return the configuration with the derived listener addresses added.

    Args:
        config: the configuration from all sources.
        port: the port of the first client listener (`--port`). Only `--set listeners=…` takes precedence over it.
    """
    if config.origin("listeners") == "--set":  # more specific than --port
        port = None
    listeners, advertised = _parse_addresses(config, "listeners"), _parse_addresses(config, "advertised.listeners")
    if listeners is None or advertised is None or "broker" not in config.list("process.roles"):
        return config  # `parse_listeners` reports malformed addresses
    if advertised and config.origin("listeners") in ("default", PLAN, IMAGE):
        return config.with_layer(_from_advertised(config, listeners, advertised, port))
    if port is not None:
        return config.with_layer(_with_port(config, listeners, advertised, port))
    return config


def _from_advertised(config: Config, proposed: list[_Address], advertised: list[_Address], port: int | None) -> Layer:
    """Derive the `listeners` property from `advertised.listeners`.

    The listeners normally bind to all interfaces. They bind to the advertised hosts instead if two conditions hold: all
    of those hosts are loopback, and the current `listeners` value is the default that `blumfeld up` generated.

    With a container port mapping such as `-p 19092:9092`, the broker advertises the host port, but connections arrive
    at the container port. The broker therefore also listens on the port given by `--port`. Without that option, it uses
    the container image's default port for the listener with the same name.
    """
    controllers = {name.upper() for name in config.list("controller.listener.names")}
    bound = [address for address in advertised if address.name not in controllers]
    if config.origin("listeners") != PLAN or not all(is_loopback(address.host) for address in bound):
        bound = [address._replace(host="") for address in bound]
    own = {address.name: address.port for address in proposed if config.origin("listeners") == IMAGE}
    if port is not None and bound:
        own = {bound[0].name: port}
    extra_listeners = []
    for position, address in enumerate(bound):
        wanted = own.get(address.name)
        if wanted is not None and wanted not in {other.port for other in bound}:
            bound[position] = address._replace(port=wanted)
            if address.port >= FIRST_UNPRIVILEGED_PORT:
                extra_listeners.append(address._replace(name=f"{address.name}_ADVERTISED"))
    properties = {"listeners": _text([*bound, *extra_listeners, *_controllers(config, controllers, advertised)])}
    if extra_listeners:
        by_name = {f"{address.name}_ADVERTISED": address for address in advertised}
        properties["advertised.listeners"] = _text(
            [*advertised, *(by_name[extra.name]._replace(name=extra.name) for extra in extra_listeners)]
        )
        properties[_MAP] = _protocols(config, controllers, [extra.name for extra in extra_listeners])
    return Layer(f"from advertised.listeners ({config.origin('advertised.listeners')})", properties)


def _controllers(config: Config, names: set[str], advertised: list[_Address]) -> list[_Address]:
    """Return the controller listener to bind as a one-element list, or an empty list if there is none.

    The listener uses the port at which other nodes expect to reach this controller.
    """
    if "controller" not in config.list("process.roles") or not names:
        return []
    ports = {address.name: address.port for address in advertised}
    known = [voter.port for voter in parse_voters(config) if voter.id == config.node_id]
    known += [port for _, port in parse_bootstrap(config)[:1]]
    first, *_ = [*known, DEFAULT_CONTROLLER_PORT]
    return [_Address(name, "", ports.get(name, first)) for name in sorted(names)[:1]]


def _protocols(config: Config, controllers: set[str], extra_listeners: list[str]) -> str:
    """Return `listener.security.protocol.map` with entries for the derived listeners.

    An extra listener `NAME_ADVERTISED` gets the security protocol of the listener `NAME`.
    """
    text = config.str(_MAP)
    protocols = {name.strip().upper(): protocol for name, _, protocol in (i.partition(":") for i in text.split(","))}
    added = [f"{extra}:{protocols.get(extra.removesuffix('_ADVERTISED'), 'PLAINTEXT')}" for extra in extra_listeners]
    if not config.is_given(_MAP):
        added += [f"{name}:PLAINTEXT" for name in sorted(controllers) if name not in protocols]
    return ",".join([text, *added])


def _with_port(config: Config, listeners: list[_Address], advertised: list[_Address], port: int) -> Layer:
    """Return a configuration layer that sets the port of the first client listener to `port`.

    The listener's advertised port changes too, if it was equal to the old port.
    """
    controllers = {name.upper() for name in config.list("controller.listener.names")}
    position = next((i for i, address in enumerate(listeners) if address.name not in controllers), None)
    if position is None:
        return Layer("--port", {})
    old = listeners[position]
    listeners[position] = old._replace(port=port)
    properties = {"listeners": _text(listeners)}
    updated = [a._replace(port=port) if (a.name, a.port) == (old.name, old.port) else a for a in advertised]
    if updated != advertised:
        properties["advertised.listeners"] = _text(updated)
    return Layer("--port", properties)


def per_broker_listeners(
    config: Config, controller_ports: Sequence[int], host: str, offsets: Sequence[int]
) -> list[dict[str, str]]:
    """Return the listener properties for each broker of a local cluster whose brokers share one configuration.

    Args:
        config: the configuration of the first broker.
        controller_ports: the controller port of each node, on `host`.
        offsets: the distance of each broker's ports from those of the first broker.

    Raises ConfigError if two listeners would use the same port.
    """
    listeners = parse_listeners(config)
    taken: dict[int, str] = {}
    found = []
    for offset, controller_port in zip(offsets, controller_ports, strict=True):
        bound = [_shift(endpoint, offset) for endpoint in listeners.broker]
        for endpoint in bound:
            other = taken.setdefault(endpoint.port, endpoint.name)
            if endpoint.port and other != endpoint.name:
                reason = (
                    f"Port {endpoint.port} would be used twice. Leave {len(controller_ports) - 1} free ports "
                    "after each listener's port, one for each additional broker"
                )
                raise ConfigError("listeners", config.text("listeners"), config.origin("listeners"), reason=reason)
        controller = _Address("CONTROLLER", host, controller_port)
        properties = {
            "listeners": ",".join(map(str, [*bound, controller])),
            "controller.listener.names": "CONTROLLER",
        }
        if listeners.advertised:
            advertised = (_shift(endpoint, offset) for endpoint in listeners.advertised.values())
            properties["advertised.listeners"] = ",".join(map(str, advertised))
        if config.is_given(_MAP):
            known = "CONTROLLER:" in config.str(_MAP).upper()
            properties[_MAP] = config.str(_MAP) + ("" if known else ",CONTROLLER:PLAINTEXT")
        found.append(properties)
    return found


def metrics_address(config: Config) -> tuple[str, int] | None:
    """Return the host and port of the metrics endpoint, or None if it is disabled. Raises ConfigError.

    The default host is loopback, because the endpoint has no authentication and exposes topic and group names.
    """
    text = config.optional_str(_METRICS)
    if text in (None, "", "-1"):
        return None
    host, port = split_address(text if ":" in text else f"{_LOOPBACK}:{text}")
    if port is None:
        raise ConfigError(_METRICS, text, config.origin(_METRICS), "a port, or HOST:PORT")
    return host, port


def shift_metrics(config: Config, by: int) -> Config:
    """Return the configuration with the metrics port increased by `by`, so that each broker has its own port."""
    address = metrics_address(config)
    if not by or address is None or not address[1]:
        return config
    host, port = address
    text = format_address(host, port + by)
    return config.with_layer(Layer(config.origin(_METRICS), {_METRICS: text}))


def _shift(endpoint: Endpoint, by: int) -> Endpoint:
    return endpoint._replace(port=endpoint.port and endpoint.port + by)


def _parse_addresses(config: Config, name: str) -> list[_Address] | None:
    """Parse the listener addresses of a property, or return None if one of them is malformed."""
    found = []
    for text in config.list(name):
        listener, separator, address = text.partition("://")
        host, port = split_address(address)
        if not separator or port is None:
            return None
        found.append(_Address(listener.strip().upper(), host, port))
    return found


def _text(addresses: list[_Address]) -> str:
    return ",".join(map(str, addresses))
