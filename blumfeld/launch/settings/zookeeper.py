"""Detect a configuration for ZooKeeper mode, and derive the KRaft settings that replace it.

Brokers that expect to find each other through ZooKeeper would each form their own cluster. Such a configuration is
refused, with one exception for the many single-broker Compose files: a broker starts with a warning if ZooKeeper is
named in a variable and no other setting suggests several brokers.

Invariant: the advice keeps every listener and advertised address, and takes precedence over the settings it replaces.
"""

from __future__ import annotations

from collections.abc import Mapping
from itertools import count
from typing import Final

from blumfeld.config.kafka_config import IMAGE, PLAN, Config, Layer
from blumfeld.config.listeners import Endpoint, Listeners, format_host, is_wildcard_address, parse_listeners
from blumfeld.config.options import LISTENER_PREFIX
from blumfeld.config.unsupported import user_setting
from blumfeld.config.values import ConfigError
from blumfeld.config.variables import LONG_PREFIX, PREFIX, property_names, variable_of

_CONNECT: Final = "zookeeper.connect"
_DEBEZIUM_CONNECT: Final = "ZOOKEEPER_CONNECT"
_ROLES: Final = "process.roles"
_PROTOCOLS: Final = "listener.security.protocol.map"
_VOTERS: Final = "controller.quorum.voters"
_MULTI_BROKER_HINTS: Final = (
    "offsets.topic.replication.factor",
    "default.replication.factor",
    "min.insync.replicas",
    "node.id",
    "broker.id",
)
_CONTROLLER_PORT_OFFSET: Final = 500
"""The distance from a broker's port to its controller's. Brokers on one host are usually 1, 100 or 1000 ports apart."""
_HIGHEST_BASE_PORT: Final = 65_000


def check_zookeeper(config: Config, environment: Mapping[str, str], *, alone: bool) -> Config:
    """Return the configuration, with a warning if it names ZooKeeper and the broker forms its own cluster.

    `alone` is true unless this node is part of a local multi-broker cluster (`--brokers`).

    Raises:
        ConfigError: The configuration is refused. The message lists the settings to use instead.
    """
    origin = next((layer.origin for layer in reversed(config.layers) if layer.properties.get(_CONNECT)), None)
    hint = _multi_broker_hint(config) if alone else None
    if origin and not user_setting(config, _ROLES) and (hint or origin != "environment"):
        reason = f"ZooKeeper is not supported (Apache Kafka removed it in 4.0), and {_ROLES} is missing."
        if hint:
            reason += f" The setting {hint} suggests several brokers."
        advice = _advice(config, environment, origin, has_peers=bool(hint)) if alone else "Remove the property"
        raise ConfigError(_CONNECT, config.unknown.get(_CONNECT), origin, reason=f"{reason}\n{advice}")
    if not (origin or environment.get(_DEBEZIUM_CONNECT)) or not alone or _has_quorum(config):
        return config
    warning = (
        f"ZooKeeper is not supported, so {_CONNECT} has no effect: this broker runs alone, as its own cluster. "
        f"A single broker needs no change.\n{_advice(config, environment, origin or 'environment', has_peers=True)}"
    )
    return config.with_layer(Layer(IMAGE, {}, warnings=(warning,)))


def _multi_broker_hint(config: Config) -> str | None:
    """Return a `name=value` setting that suggests a multi-broker cluster, or None if there is none."""
    for name in _MULTI_BROKER_HINTS:
        setting = user_setting(config, name)
        if setting is not None and int(setting.text) > 1:
            return f"{name}={setting.text}"
    return None


def _has_quorum(config: Config) -> bool:
    return bool(config.list(_VOTERS) or config.list("controller.quorum.bootstrap.servers"))


def _advice(config: Config, environment: Mapping[str, str], origin: str, *, has_peers: bool) -> str:
    """Return the instructions, followed by one indented line for each setting."""
    listeners = parse_listeners(config)
    if config.origin(_PROTOCOLS) == PLAN or not listeners.broker:  # generated security has its own listeners
        return "Remove the property"
    peer = next(endpoint for endpoint in listeners.broker if endpoint.name == listeners.inter_broker)
    controller = listeners.controller[0] if listeners.controller else _new_controller(config, listeners, peer)
    settings = {_ROLES: "broker,controller"}
    if not listeners.controller:
        settings |= _listener_settings(config, listeners, controller)
    node_id = str(config.node_id)
    if config.node_id is None or not (user_setting(config, "node.id") or user_setting(config, "broker.id")):
        given = environment.get("BROKER_ID", "")  # the variable of Debezium's image
        node_id = settings["broker.id"] = given if given.isdecimal() else "1"
    notes = []
    if not _has_quorum(config):
        entry = f"{node_id}@{_reachable_host(listeners, peer)}:{controller.port}"
        notes.append(
            f"Several brokers form one cluster only with distinct IDs and the same {_VOTERS}, which lists the entry "
            f"of each. This broker's entry is {entry}; use a host name at which the others reach that port.\n"
            "A broker that has already run, alone or with ZooKeeper, needs an empty data directory to join."
        )
        if has_peers:
            settings[_VOTERS] = f"{entry},ID@HOST:PORT,..."
    if controller.security_protocol == "PLAINTEXT" and {e.security_protocol for e in listeners.broker} != {"PLAINTEXT"}:
        notes.append(f"Listener {controller.name} has no authentication: secure it, or let only brokers reach it.")
    lines = [f"  {_spelling(name, config, environment, origin)}={text}" for name, text in settings.items()]
    return "\n".join([*notes, "To use KRaft, remove the ZooKeeper settings, and add or replace these:", *lines])


def _reachable_host(listeners: Listeners, peer: Endpoint) -> str:
    """Return the host of the inter-broker listener `peer`, or a placeholder if the configuration names none."""
    hosts = (peer.host, listeners.advertised.get(peer.name, peer).host)
    host = next((host for host in hosts if not is_wildcard_address(host)), "HOST")
    return format_host(host)


def _new_controller(config: Config, listeners: Listeners, peer: Endpoint) -> Endpoint:
    """Return a controller listener with an unused name and port, on the interface of the inter-broker listener `peer`.

    It has the security protocol of `peer`, unless that depends on listener-specific settings or on stored users.
    """
    used = {endpoint.port for endpoint in (*listeners.broker, *listeners.advertised.values())}
    base = peer.port if 0 < peer.port <= _HIGHEST_BASE_PORT else 9092
    port = next(port for port in count(base + _CONTROLLER_PORT_OFFSET) if port not in used)
    name = "KRAFT_CONTROLLER" if "CONTROLLER" in config.str(_PROTOCOLS).upper() else "CONTROLLER"
    has_own_settings = any(key.startswith(f"{LISTENER_PREFIX}{peer.name.lower()}.") for key in config.unknown)
    needs_users = "SASL" in peer.security_protocol and config.str("sasl.mechanism.inter.broker.protocol") != "PLAIN"
    return Endpoint(name, peer.host, port, "PLAINTEXT" if has_own_settings or needs_users else peer.security_protocol)


def _listener_settings(config: Config, listeners: Listeners, controller: Endpoint) -> dict[str, str]:
    """Return the properties that add `controller` to the broker's listeners."""
    endpoints = (*listeners.broker, controller)
    protocols = [f"{endpoint.name}:{endpoint.security_protocol}" for endpoint in endpoints]
    if given := user_setting(config, _PROTOCOLS):
        protocols = [given.text.strip().rstrip(","), protocols[-1]]
    settings = {
        "listeners": ",".join(map(str, endpoints)),
        _PROTOCOLS: ",".join(protocols),
        "controller.listener.names": controller.name,
    }
    if len(config.settings("advertised.listeners")) > 1:  # derived entries disappear once `listeners` is set
        settings["advertised.listeners"] = ",".join(config.list("advertised.listeners"))
    if "SASL" in controller.security_protocol:
        settings["sasl.mechanism.controller.protocol"] = "PLAIN"
    return settings


def _spelling(name: str, config: Config, environment: Mapping[str, str], origin: str) -> str:
    """Return a property's name as the user must write it: where it is set now, or else where ZooKeeper is set."""
    sources = {origin, *(setting.origin for setting in config.settings(name))}
    if "--set" in sources:
        return f"--set {name}"
    if "environment" not in sources:
        return name
    related = [variable for variable, own in property_names(environment).items() if own in (name, _CONNECT)]
    prefix = LONG_PREFIX if any(variable.startswith(LONG_PREFIX) for variable in related) else PREFIX
    return prefix + variable_of(name).removeprefix(PREFIX)
