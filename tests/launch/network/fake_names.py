"""A fake name resolver for tests."""

from __future__ import annotations

from collections.abc import Mapping

from blumfeld.env.resolver import Resolver, UnknownHost, is_ip_address


class KnownNames(Resolver):
    """The name resolution of one simulated host.

    Args:
        table: Addresses by host name.
        own_name: The host's canonical name, or None if it has none.
        address: The host's non-loopback address.
    """

    __slots__ = ("_address", "_own_name", "_table", "asked")

    def __init__(
        self, table: Mapping[str, str] | None = None, *, own_name: str | None = None, address: str | None = None
    ) -> None:
        super().__init__()
        self._table = table or {}
        self._own_name = own_name
        self._address = address
        self.asked: list[str] = []
        """The names that were looked up."""

    async def addresses(self, host: str) -> list[str]:
        if is_ip_address(host):
            return [host]
        self.asked.append(host)
        if host not in self._table:
            raise UnknownHost(f"the name {host} does not resolve")
        return [self._table[host]]

    async def canonical_host_name(self) -> str:
        self.asked.append("our own name")
        if self._own_name is None:
            raise UnknownHost("this host has no name")
        return self._own_name

    def is_local_address(self, address: str) -> bool:
        return address == self._address or address.startswith("127.")

    def source_address_for(self, address: str) -> str | None:
        return address if address.startswith("127.") else self._address
