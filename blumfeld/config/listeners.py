"""Parses and validates the listener properties and the addresses of the metadata quorum.

This module neither binds sockets nor resolves host names.

Invariants:
- Listener names are upper-case and unique, and each has a security protocol.
- Controller listeners are advertised only to other nodes, never to clients.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from blumfeld.config.values import ConfigError

if TYPE_CHECKING:
    from blumfeld.config.kafka_config import Config

SECURITY_PROTOCOLS = {"PLAINTEXT": 0, "SSL": 1, "SASL_PLAINTEXT": 2, "SASL_SSL": 3}
_ADDRESS = "NAME://host:port, separated by commas"
_WILDCARD_ADDRESSES = ("", "0.0.0.0", "::")  # noqa: S104 - recognised, not bound
_LOOPBACK = ("localhost", "localhost.localdomain", "ip6-localhost", "::1")


class Endpoint(NamedTuple):
    """A listener and its address. An empty host means all interfaces, and port 0 means any free port."""

    name: str
    host: str
    port: int
    security_protocol: str

    @property
    def security_protocol_id(self) -> int:
        """The numeric id of the security protocol, as used in registrations and RegisterBrokerRecord."""
        return SECURITY_PROTOCOLS[self.security_protocol]

    def __str__(self) -> str:
        return f"{self.name}://{format_address(self.host, self.port)}"


class Voter(NamedTuple):
    """A voter of a static metadata quorum, from `controller.quorum.voters`."""

    id: int
    host: str
    port: int


class Listeners(NamedTuple):
    """The parsed listeners of one node.

    Attributes:
        broker: the endpoints that the broker role binds.
        controller: the endpoints that the controller role binds.
        advertised: the addresses given to clients and brokers, by listener name. For a listener without an entry, the
            broker advertises the address that the client connected to.
        inter_broker: the name of the inter-broker listener, or None on a controller-only node.
        controller_advertised: the controller endpoints given to other nodes; by default the bound ones (KIP-853).
    """

    broker: tuple[Endpoint, ...]
    controller: tuple[Endpoint, ...]
    advertised: dict[str, Endpoint]
    inter_broker: str | None
    controller_advertised: tuple[Endpoint, ...] = ()

    def advertised_for(self, bound: Endpoint) -> Endpoint:
        """Return the advertised address of a broker listener, or else `bound`. Port 0 stands for the bound port."""
        advertised = self.advertised.get(bound.name, bound)
        return advertised._replace(port=advertised.port or bound.port)


def is_wildcard_address(host: str) -> bool:
    """Return whether `host` is a wildcard address, which can be bound but not connected to."""
    return host in _WILDCARD_ADDRESSES


def is_loopback(host: str) -> bool:
    """Return whether `host` is a loopback or wildcard address or a well-known name of the local machine."""
    return host.startswith("127.") or host.lower() in _LOOPBACK or is_wildcard_address(host)


def parse_listeners(config: Config) -> Listeners:
    """Parse the listeners of a node. Raises ConfigError if the properties are malformed or inconsistent."""
    roles = config.list("process.roles")
    protocols = _protocol_map(config)
    bound = _endpoints(config, "listeners", protocols)
    controller_names = [name.upper() for name in config.list("controller.listener.names")]
    _check_names(config, bound)
    _check_ports(config, bound)
    names = {endpoint.name for endpoint in bound}
    for name in controller_names:
        if "controller" in roles and config.is_given("listeners") and name not in names:
            raise _config_error(
                config, "controller.listener.names", f"a subset of the names in listeners: {', '.join(sorted(names))}"
            )
    controller = tuple(endpoint for endpoint in bound if endpoint.name in controller_names)
    broker = tuple(endpoint for endpoint in bound if endpoint.name not in controller_names)
    if "broker" not in roles:
        advertised = _advertised(config, protocols, controller)
        return Listeners((), controller, {}, None, _advertised_or_bound(advertised, controller))
    if not broker:
        raise _config_error(
            config, "listeners", "a list with at least one listener that is not in controller.listener.names"
        )
    if "controller" not in roles and controller:
        raise _config_error(
            config,
            "listeners",
            reason=(
                "A node with process.roles=broker must run without controller listeners. Remove them from "
                "listeners, or add controller to process.roles"
            ),
        )
    advertised = _advertised(config, protocols, (*broker, *controller))
    to_clients = {name: endpoint for name, endpoint in advertised.items() if name not in controller_names}
    return Listeners(
        broker, controller, to_clients, _inter_broker(config, broker), _advertised_or_bound(advertised, controller)
    )


def _advertised_or_bound(advertised: dict[str, Endpoint], bound: tuple[Endpoint, ...]) -> tuple[Endpoint, ...]:
    return tuple(advertised.get(endpoint.name, endpoint) for endpoint in bound)


def _protocol_map(config: Config) -> dict[str, str]:
    name = "listener.security.protocol.map"
    protocols = {}
    for item in config.str(name).split(","):
        if not item.strip():
            continue
        listener, colon, protocol = (part.strip().upper() for part in item.partition(":"))
        if not colon or protocol not in SECURITY_PROTOCOLS or listener in protocols:
            allowed = "a comma-separated list of NAME:PROTOCOL that has each name once, with PROTOCOL one of "
            raise _config_error(config, name, allowed + ", ".join(SECURITY_PROTOCOLS))
        protocols[listener] = protocol
    if not config.is_given(name):  # as in Apache Kafka, controller listeners then default to PLAINTEXT
        for listener in config.list("controller.listener.names"):
            protocols.setdefault(listener.upper(), "PLAINTEXT")
    return protocols


def _endpoints(config: Config, name: str, protocols: dict[str, str]) -> list[Endpoint]:
    endpoints = []
    for text in config.list(name):
        listener, separator, address = text.partition("://")
        listener = listener.strip().upper()
        host, port = split_address(address)
        if not separator or not listener or port is None:
            raise _config_error(config, name, _ADDRESS)
        if listener not in protocols:
            raise _config_error(
                config,
                name,
                f"a list of listeners named in listener.security.protocol.map: {', '.join(sorted(protocols))}",
            )
        endpoints.append(Endpoint(listener, host, port, protocols[listener]))
    return endpoints


def format_host(host: str) -> str:
    """Return a host as it appears before a port: an IPv6 address is in brackets."""
    return f"[{host}]" if ":" in host else host


def format_address(host: str, port: int) -> str:
    """Return `host:port`, or `[host]:port` for an IPv6 address."""
    return f"{format_host(host)}:{port}"


def split_address(text: str) -> tuple[str, int | None]:
    """Split `host:port` or `[v6]:port` into host and port. The port is None if the text is malformed."""
    host, colon, port = text.strip().rpartition(":")
    if not colon or not port.isascii() or not port.isdigit() or int(port) > 65_535:
        return text, None
    if host.startswith("[") and host.endswith("]"):
        return host[1:-1], int(port)
    return (text, None) if ":" in host or "/" in host else (host, int(port))


def _check_names(config: Config, endpoints: list[Endpoint]) -> None:
    names = [endpoint.name for endpoint in endpoints]
    if len(set(names)) < len(names):
        raise _config_error(config, "listeners", "a list of listeners with distinct names")


def _check_ports(config: Config, endpoints: list[Endpoint]) -> None:
    """Check that each listener has its own port.

    As an exception, one IPv4 listener and one IPv6 listener may share a port (KIP-797).
    """
    seen: dict[int, set[bool]] = {}
    for endpoint in endpoints:
        is_v6 = ":" in endpoint.host
        kinds = seen.setdefault(endpoint.port, set())
        if endpoint.port != 0 and kinds and (is_v6 in kinds):
            raise _config_error(config, "listeners", "a list of listeners with distinct ports")
        kinds.add(is_v6)


def _advertised(config: Config, protocols: dict[str, str], listeners: tuple[Endpoint, ...]) -> dict[str, Endpoint]:
    name = "advertised.listeners"
    bound = {endpoint.name: endpoint.port for endpoint in listeners}
    advertised = {}
    for endpoint in _endpoints(config, name, protocols):
        if not endpoint.host and endpoint.port == bound.get(endpoint.name):
            continue  # equivalent to not advertising this listener
        if endpoint.name not in bound:
            raise _config_error(config, name, f"a list of listeners named in listeners: {', '.join(sorted(bound))}")
        if is_wildcard_address(endpoint.host):
            raise _config_error(
                config,
                name,
                reason=(
                    "Clients cannot connect to 0.0.0.0 or an empty host. Advertise a host name or IP address "
                    "instead. An empty host is accepted only if the advertised port equals the listener's port in "
                    "the listeners property"
                ),
            )
        if endpoint.name in advertised:
            raise _config_error(config, name, "a list of listeners with distinct names")
        advertised[endpoint.name] = endpoint
    return advertised


def _inter_broker(config: Config, broker: tuple[Endpoint, ...]) -> str:
    name = "inter.broker.listener.name"
    wanted = config.optional_str(name)
    if wanted is not None:
        if config.is_given("security.inter.broker.protocol"):
            raise _config_error(
                config,
                name,
                reason=(
                    "Both inter.broker.listener.name and security.inter.broker.protocol select the inter-broker "
                    "listener. Set only one of them"
                ),
            )
        if all(endpoint.name != wanted.upper() for endpoint in broker):
            names = ", ".join(endpoint.name for endpoint in broker)
            raise _config_error(config, name, f"the name of one of the broker's listeners: {names}")
        return wanted.upper()
    protocol = config.str("security.inter.broker.protocol")
    for endpoint in broker:
        if endpoint.name == protocol:
            return endpoint.name
    for endpoint in broker:
        if endpoint.security_protocol == protocol:
            return endpoint.name
    raise _config_error(
        config, "security.inter.broker.protocol", "the security protocol of one of the broker's listeners"
    )


def check_roles(config: Config, node_id: int) -> None:
    """Raise ConfigError if `process.roles` is inconsistent with the `controller.quorum.*` properties.

    If `controller.quorum.voters` is set, it must list this node if and only if the node is a controller. A node that is
    only a broker needs either that property or `controller.quorum.bootstrap.servers`.
    """
    roles = config.list("process.roles")
    voters = {voter.id for voter in parse_voters(config)}
    if "controller" not in roles:
        if not voters and not parse_bootstrap(config):
            raise _config_error(
                config,
                "process.roles",
                reason=(
                    "A node that is only a broker needs the addresses of the controllers. Set "
                    "controller.quorum.bootstrap.servers or controller.quorum.voters, or set process.roles to "
                    "broker,controller"
                ),
            )
        if node_id in voters:
            raise _config_error(
                config,
                "controller.quorum.voters",
                reason=(
                    f"Node {node_id} is listed as a voter, but it is not a controller. Remove it from the voters, "
                    "or add controller to process.roles"
                ),
            )
    elif voters and node_id not in voters:
        raise _config_error(
            config,
            "controller.quorum.voters",
            reason=(
                f"Node {node_id} is a controller, but it is not listed as a voter. Add it to the voters, or "
                "remove controller from process.roles"
            ),
        )


def controllers_listener(config: Config) -> tuple[str, str]:
    """Return the name and security protocol of the first controller listener, which nodes use to reach controllers."""
    names = [name.upper() for name in config.list("controller.listener.names")] or ["CONTROLLER"]
    return names[0], _protocol_map(config).get(names[0], "PLAINTEXT")


def parse_voters(config: Config) -> tuple[Voter, ...]:
    """Parse `controller.quorum.voters` into voters sorted by id. Raises ConfigError."""
    name = "controller.quorum.voters"
    voters: dict[int, Voter] = {}
    for text in config.list(name):
        node, at, address = text.partition("@")
        host, port = split_address(address)
        if not at or not node.strip().isdigit() or port is None or int(node) in voters:
            raise _config_error(config, name, "a comma-separated list of id@host:port with distinct ids")
        voters[int(node)] = Voter(int(node), host, port)
    return tuple(voters[node] for node in sorted(voters))


def parse_bootstrap(config: Config) -> tuple[tuple[str, int], ...]:
    """Parse `controller.quorum.bootstrap.servers` into (host, port) pairs. Raises ConfigError."""
    name = "controller.quorum.bootstrap.servers"
    servers = []
    for text in config.list(name):
        host, port = split_address(text)
        if port is None or not host:
            raise _config_error(config, name, "host:port, separated by commas")
        servers.append((host, port))
    return tuple(servers)


def _config_error(config: Config, name: str, allowed: str = "", *, reason: str = "") -> ConfigError:
    return ConfigError(name, config.text(name), config.origin(name), allowed, reason=reason)
