"""Resolve simulated host names without querying DNS."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.env.resolver import Resolver, UnknownHost, is_ip_address

if TYPE_CHECKING:
    from blumfeld.testing.simulation.host import Host


class SimulatedNames(Resolver):
    """A resolver that maps the names of simulated hosts to their addresses without using DNS."""

    __slots__ = ("_host",)

    def __init__(self, host: Host) -> None:
        super().__init__()
        self._host = host

    async def addresses(self, host: str) -> list[str]:
        return [address_of(self._host, host)]

    async def canonical_host_name(self) -> str:
        return self._host.name

    def is_local_address(self, address: str) -> bool:
        return address == self._host.address or address.startswith("127.")

    def source_address_for(self, address: str) -> str | None:
        return address if address.startswith("127.") else self._host.address


def address_of(source: Host, name: str) -> str:
    """Resolve a name as seen from a host. Raises `UnknownHost` if no simulated host has that name."""
    if is_ip_address(name):
        return name
    if name == "localhost":
        return "127.0.0.1"
    found = source.universe.hosts.get(name)
    if found is None:
        raise UnknownHost(f"the name {name} does not resolve (there is no such simulated host)")
    return found.address
