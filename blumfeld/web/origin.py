"""Security headers and request checks that protect against CSRF and DNS rebinding attacks."""

from __future__ import annotations

from collections.abc import Mapping
from ipaddress import ip_address
from typing import Final

_POLICY: Final = (
    b"default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; form-action 'self';"
    b" base-uri 'none'; frame-ancestors 'none'"
)
HEADERS: Final = (
    (b"content-security-policy", _POLICY),
    (b"x-content-type-options", b"nosniff"),
    (b"x-frame-options", b"DENY"),
    (b"referrer-policy", b"same-origin"),  # with no-referrer, browsers would hide the origin of forms
    (b"cross-origin-resource-policy", b"same-origin"),
)
"""The security headers that are added to every response."""
_SAFE_METHODS: Final = ("GET", "HEAD")


def is_cross_site(method: str, headers: Mapping[str, str]) -> bool:
    """Return whether a request was sent by a script, frame or form from another origin.

    Following a link from another site does not count. The header names must be lowercase.
    """
    origin = headers.get("origin")
    if origin is not None and origin.partition("://")[2] != headers.get("host", ""):
        return True
    is_link = (
        method in _SAFE_METHODS
        and headers.get("sec-fetch-mode") == "navigate"
        and headers.get("sec-fetch-dest") == "document"
    )
    return headers.get("sec-fetch-site", "none") not in ("same-origin", "none") and not is_link


def host_name(host: str) -> str:
    """Return the lowercase name or address in a Host header."""
    return (host[1:].partition("]")[0] if host.startswith("[") else host.partition(":")[0]).lower()


def is_rebinding_safe(name: str) -> bool:
    """Return whether a host name is `localhost` or an IP address, and therefore safe from DNS rebinding."""
    try:
        ip_address(name)
    except ValueError:
        return name == "localhost"
    return True
