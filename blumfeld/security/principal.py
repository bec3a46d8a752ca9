"""The principal and host address of a client, in the form that ACLs and quotas use."""

from __future__ import annotations

from typing import NamedTuple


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
