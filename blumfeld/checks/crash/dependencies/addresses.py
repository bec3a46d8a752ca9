"""Find the server that `--dependency` or `--postgres` names, and check that it is on this machine."""

from __future__ import annotations

import ipaddress
import re
import socket
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

import psutil

from blumfeld.checks.crash.dependencies.connection_strings import HOST, ONE_SERVER, parse_connection_string

VARIABLE: Final = r"[A-Za-z_][\w.-]*"
DEFAULT_PORTS: Final = {
    "amqp": 5672,
    "http": 80,
    "https": 443,
    "mariadb": 3306,
    "mongodb": 27017,
    "mysql": 3306,
    "postgres": 5432,
    "postgresql": 5432,
    "redis": 6379,
    "rediss": 6379,
    "sqlserver": 1433,
}
LOOPBACK_NAMES: Final = ("localhost", "127.0.0.1", "::1", "0.0.0.0")  # noqa: S104  a client's address, not a listener's
MAX_PORT: Final = 65_535


@dataclass(frozen=True)
class Address:
    """A server, and the way in which the service learns its address.

    Attributes:
        name: The option's value. It contains no password.
        listen_port: The port that the proxy must have, or 0 for any.
        values: The variables that hold the address: a connection string, or a host and a port, or none.
    """

    name: str
    host: str
    port: int
    listen_port: int = 0
    values: Mapping[str, str] = field(default_factory=dict, repr=False)

    def variables(self, proxy_port: int) -> dict[str, str]:
        """Return the variables that lead the service to the proxy."""
        host = "localhost" if self.host == "localhost" else "127.0.0.1"  # a certificate may name localhost
        if len(self.values) == 2:
            return dict(zip(self.values, (host, str(proxy_port)), strict=True))
        return {name: parse_connection_string(text).with_server(host, proxy_port) for name, text in self.values.items()}


def parse_address(text: str, environment: Mapping[str, str], *, scheme: str = "") -> Address:
    """Parse `VARIABLE`, `HOST_VARIABLE:PORT_VARIABLE` or `PORT=HOST:PORT`. Raises `ValueError`.

    Args:
        scheme: The kind of server, for the default port of a connection string that does not state it.
    """
    if fixed := re.fullmatch(rf"([0-9]+)=({HOST}):([0-9]+)", text):
        address = Address(text, _host(text, fixed[2]), _port(text, fixed[3]), _port(text, fixed[1]))
        if address.listen_port == address.port and address.host in LOOPBACK_NAMES:
            raise ValueError(f"{text} gives the proxy the server's own port. Put a free port before the =")
        return address
    if not re.fullmatch(rf"{VARIABLE}(:{VARIABLE})?", text):
        raise ValueError(
            "expected the name of a variable without $ (DATABASE_URL), two names (DB_HOST:DB_PORT), "
            "or a port for the proxy and the server's address (15432=localhost:5432)"
        )
    values = {name: environment.get(name, "") for name in text.split(":")}
    for name, value in values.items():
        if not value:
            raise ValueError(f"the variable {name} is not set. Export it with the value that the service uses")
    if ":" in text:
        host_name, port_name = text.split(":")
        return Address(text, _host(host_name, values[host_name]), _port(port_name, values[port_name]), values=values)
    try:
        parsed = parse_connection_string(values[text])
    except ValueError as error:
        raise ValueError(f"{text} {error}") from None
    default_port = next((str(DEFAULT_PORTS[word]) for word in (*parsed.schemes, scheme) if word in DEFAULT_PORTS), "")
    if default_port == str(DEFAULT_PORTS["postgresql"]) and "jdbc" not in parsed.schemes:
        if environment.get("PGHOSTADDR"):
            raise ValueError(f"PGHOSTADDR overrides the host in {text}. Unset it")
        default_port = environment.get("PGPORT") or default_port
    host, port = parsed.settings.get("host", ""), parsed.settings.get("port", default_port)
    return Address(text, _host(text, host), _port(text, port), values=values)


def _host(name: str, text: str) -> str:
    if not re.fullmatch(rf"{HOST}|([0-9a-fA-F]*:){{2,7}}[0-9a-fA-F.]*", text):
        raise ValueError(f"{name} {ONE_SERVER}")
    return text.strip("[]")


def _port(name: str, text: str) -> int:
    if not re.fullmatch(r"[0-9]{1,5}", text) or not 0 < int(text) <= MAX_PORT:
        raise ValueError(
            f"{name} must give one TCP port from 1 to {MAX_PORT}. "
            "Name separate variables as in --dependency DB_HOST:DB_PORT or --postgres DB_HOST:DB_PORT:DB_NAME"
        )
    return int(text)


def require_local(address: Address) -> None:
    """Raise `ValueError` unless every IP address of the server belongs to this machine. No connection is opened."""
    try:
        resolved = socket.getaddrinfo(address.host, address.port, type=socket.SOCK_STREAM)
    except (OSError, UnicodeError):
        raise ValueError(
            f"cannot resolve {address.host}, the host of {address.name}. "
            "For a server in a container, use localhost and the published port"
        ) from None
    if not all(_is_local(str(socket_address[0])) for *_, socket_address in resolved):
        raise ValueError(
            f"{address.name} names {address.host}, which is not this machine. crash-test repeats and breaks real "
            "writes. If the server is disposable, such as a CI service container, add --allow-remote"
        )


def is_same_machine(first_ip: str, second_ip: str) -> bool:
    """Return whether two IP addresses are equal, or both belong to this machine."""
    return first_ip.removeprefix("::ffff:") == second_ip or (_is_local(first_ip) and _is_local(second_ip))


def _is_local(text: str) -> bool:
    ip = ipaddress.ip_address(text)
    ip = getattr(ip, "ipv4_mapped", None) or ip
    if ip.is_loopback or ip.is_unspecified:
        return True
    return any(str(ip) == own.address.partition("%")[0] for group in psutil.net_if_addrs().values() for own in group)
