"""The environment variables that keep requests to the local token issuer away from an HTTP proxy.

librdkafka fetches OAuth tokens with libcurl, which would send the client secret to the proxy. librdkafka has no
property that disables the proxy.
"""

from __future__ import annotations

from collections.abc import Mapping

_LOOPBACK = "127.0.0.1"


def loopback_bypass(environment: Mapping[str, str]) -> dict[str, str]:
    """Return the variables to set so that no proxy is used for the loopback address.

    The hosts that `no_proxy` already lists are kept.
    """
    if not any(value and name.lower() in ("http_proxy", "all_proxy") for name, value in environment.items()):
        return {}
    exceptions = environment.get("no_proxy") or environment.get("NO_PROXY") or ""
    if exceptions == "*" or _LOOPBACK in exceptions.replace(" ", "").split(","):
        return {}
    return {"no_proxy": f"{exceptions},{_LOOPBACK}" if exceptions else _LOOPBACK}
