"""Access control for the REST API: basic authentication, and protection against cross-site browser requests."""

from __future__ import annotations

import base64
from collections.abc import Mapping
from dataclasses import dataclass, field
from hmac import compare_digest

from blumfeld.registry.errors import Code, RegistryError
from blumfeld.web.origin import host_name, is_cross_site, is_rebinding_safe


@dataclass(frozen=True, slots=True)
class Access:
    """The access rules of the schema registry's REST API.

    Attributes:
        credentials: `USER:PASSWORD` for basic authentication, or empty if it is disabled.
        host_names: The lowercase host names that are allowed in addition to `localhost` and IP addresses.
        is_loopback: Whether the listener is reachable only from this machine.
    """

    credentials: str = field(default="", repr=False)
    host_names: frozenset[str] = frozenset()
    is_loopback: bool = True

    def check(self, method: str, headers: Mapping[str, str]) -> None:
        """Raise RegistryError unless a request is allowed. The header names must be lowercase."""
        if is_cross_site(method, headers):
            raise RegistryError(Code.FORBIDDEN, "Cross-site requests are not allowed.")
        if self.credentials:
            if not self._is_authenticated(headers.get("authorization", "")):
                raise RegistryError(Code.UNAUTHORIZED, "Authentication failed. Send a valid user name and password.")
            return
        name = host_name(headers.get("host", ""))
        # On a network, services use names that the registry cannot know. Only browsers are subject to DNS rebinding.
        is_browser = "origin" in headers or headers.get("user-agent", "").startswith("Mozilla/")
        if (self.is_loopback or is_browser) and not is_rebinding_safe(name) and name not in self.host_names:
            raise RegistryError(
                Code.FORBIDDEN,
                f"The host name {name[:100]!r} is not allowed. Use localhost or an IP address, or start the registry"
                " with a password in BLUMFELD_REGISTRY_PASSWORD. A separate `blumfeld registry` also has --allow-host.",
            )

    def _is_authenticated(self, authorization: str) -> bool:
        scheme, _, encoded = authorization.partition(" ")
        try:
            given = base64.b64decode(encoded.strip(), validate=True)
        except ValueError:
            return False
        return scheme.lower() == "basic" and compare_digest(given, self.credentials.encode(errors="surrogateescape"))
