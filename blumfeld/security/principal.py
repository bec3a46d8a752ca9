"""The principal and host address of a client, in the form that ACLs and quotas use."""

from __future__ import annotations

from functools import lru_cache
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from ipaddress import IPv4Network, IPv6Network


class Principal(NamedTuple):
    """A principal's type and name, and whether it authenticated with a delegation token."""

    kind: str
    name: str
    by_token: bool = False

    def __str__(self) -> str:
        return f"{self.kind}:{self.name}"


ANONYMOUS = Principal("User", "ANONYMOUS")
"""The principal of unauthenticated clients, such as those on a PLAINTEXT listener."""


def canonical_address(name: str) -> str | None:
    """Return the canonical form of an IP address, or None if `name` is not an IP address.

    `localhost` counts as 127.0.0.1. A canonical form is needed because Java and Python spell IPv6 addresses
    differently.
    """
    from ipaddress import ip_address  # a few milliseconds, and most brokers have neither quotas nor ACLs

    if name == "localhost":
        return "127.0.0.1"
    try:
        parsed = ip_address(name.partition("%")[0])
    except ValueError:
        return None
    mapped = getattr(parsed, "ipv4_mapped", None)
    return str(mapped or parsed)


@lru_cache(maxsize=10_000)
def address_range(text: str) -> IPv4Network | IPv6Network | None:
    """Return the addresses of a CIDR range such as `10.0.0.0/8`, or None if `text` is not a valid range.

    The accepted forms are those of Apache Kafka, so that both products enforce the same ACLs: host bits, leading zeros
    and brackets are allowed, while netmasks and IPv4-mapped addresses are not.
    """
    from ipaddress import ip_network

    address, _, length = text.partition("/")
    if ":" in address:
        address = address[1:-1] if address[0] + address[-1] == "[]" else address
        address, length = address.partition("%")[0], length.removeprefix("+")
    elif len(length) <= 2 and all(0 < len(octet) <= 3 for octet in address.split(".")):
        address = ".".join(octet.lstrip("0") or "0" for octet in address.split("."))
    else:
        return None
    try:
        network = ip_network(f"{address}/{length}", strict=False)
    except ValueError:
        return None
    return network if ":" not in address or ":" in (canonical_address(address) or "") else None


def is_in_range(address: str, text: str) -> bool:
    """Return whether an IP address in canonical form belongs to the CIDR range `text`."""
    from ipaddress import ip_address

    network = address_range(text)
    try:
        return network is not None and ip_address(address) in network
    except ValueError:
        return False
