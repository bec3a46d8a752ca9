"""Warnings about settings that the user gave and that have no effect.

Each missing feature gets its own warning. The tuning settings for Java threads, buffers and timers are combined in one
warning. An unsupported setting that restricts access is a startup error, not a warning: see `restrictions.py`. This
module does no I/O.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from blumfeld.config.kafka_config import is_implicit_origin
from blumfeld.config.options import LISTENER_PREFIX, find_option, is_standard_plugin
from blumfeld.config.restrictions import CLIENT_AUTH, bound_endpoints, declared_listeners
from blumfeld.config.values import format_value

if TYPE_CHECKING:
    from blumfeld.config.kafka_config import Config
    from blumfeld.config.values import Option

_SHELL_VARIABLE: Final = r"""(?:^|["'])\$\{[A-Za-z_][\w.]*\}(?:$|["'])"""


def ineffective_settings(config: Config) -> Iterator[str]:
    """Yield warnings about user-supplied settings that are accepted but have no effect."""
    given = {
        name: (text if isinstance(text, str) else ",".join(text), layer.origin)
        for layer in config.layers
        if not is_implicit_origin(layer.origin)
        for name, text in layer.properties.items()
    }
    tuning = []
    for name, (text, origin) in given.items():
        option = find_option(name)
        if option is None:
            continue
        reason = _unused_listener_setting(config, name, option, text)
        if reason is None and not option.effect:
            from blumfeld.config.tables.reasons import REASONS

            reason = next(
                (explanation for start, explanation in REASONS.items() if option.name.startswith(start)), None
            )
            if reason is None:
                tuning.append(name)
            elif _is_provided(config, option, text):
                continue
        if reason is not None:
            yield f"{name} ({origin}) has no effect: {reason}"
        elif option.sensitive and re.search(_SHELL_VARIABLE, text):
            yield (
                f"{name} ({origin}) contains a placeholder of the form ${{NAME}}, which is used literally and not "
                f"expanded. To read an environment variable, set config.providers=env and write ${{env:NAME}}"
            )
    if tuning:
        yield f"These tuning settings have no effect in Blumfeld: {', '.join(sorted(tuning))}"


def _is_provided(config: Config, option: Option, text: str) -> bool:
    """Return whether the value of an ignored setting already matches the broker's behavior.

    For example, this is true if the setting has its default value.
    """
    if text.endswith(".OAuthBearerLoginCallbackHandler"):
        return any(name.endswith("token.endpoint.url") for layer in config.layers for name in layer.properties)
    return text.strip().lower() in ("", (format_value(option, option.default) or "").lower())


def _unused_listener_setting(config: Config, name: str, option: Option, text: str) -> str | None:
    """Return the reason why a listener, TLS, SASL or plugin setting has no effect, or None."""
    if name != option.name:
        listener = name.removeprefix(LISTENER_PREFIX).partition(".")[0]
        if listener not in declared_listeners(config):
            return f"listener.security.protocol.map has no listener whose lower-case name is {listener}"
    if not is_standard_plugin(option.name, text):  # startup fails if a listener depends on the plugin
        from blumfeld.config.tables.reasons import NO_JAVA

        return NO_JAVA
    is_sasl = option.name in ("sasl.jaas.config", "sasl.enabled.mechanisms", "sasl.server.callback.handler.class")
    is_tls = option.name in ("ssl.keystore.location", "ssl.keystore.key") or (name == CLIENT_AUTH and text != "none")
    if (is_sasl or is_tls) and "broker" in config.list("process.roles"):
        protocols = " ".join(endpoint.security_protocol for endpoint in bound_endpoints(config))
        if is_sasl and "SASL" not in protocols:
            return "no listener of this node uses SASL, so clients connect without a password"
        if is_tls and "SSL" not in protocols:
            return "no listener of this node uses TLS, so clients connect without a certificate"
    return None
