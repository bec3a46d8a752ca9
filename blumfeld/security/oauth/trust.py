"""The TLS settings for requests to a token issuer, taken from the login module's `ssl.*` options."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ssl import SSLContext


def issuer_tls_context(options: Mapping[str, str]) -> SSLContext | None:
    """Return the TLS context for HTTPS requests to an OAuth token issuer.

    Return None if the options contain no `ssl.*` settings, in which case the system defaults apply. Raise ConfigError
    if the settings are invalid.
    """
    ssl_options = {name: value for name, value in options.items() if name.startswith("ssl.")}
    if not ssl_options:
        return None
    from blumfeld.config.kafka_config import Config, Layer
    from blumfeld.security.tls.contexts import client_context

    return client_context(Config([Layer("sasl.jaas.config", ssl_options)]))
