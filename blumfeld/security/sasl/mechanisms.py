"""The registry of supported SASL mechanisms.

Each mechanism's module defines `serve` and `connect`, and is imported only when a listener or client uses it.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from importlib import import_module
from typing import TYPE_CHECKING

from blumfeld.config.values import ConfigError
from blumfeld.security.sasl.exchange import ClientGround, ClientLogin, Ground, Known

if TYPE_CHECKING:
    from blumfeld.config.sources import Config
    from blumfeld.env.environment import Env
    from blumfeld.security.sasl.exchange import ServerExchange

MODULES: Mapping[str, str] = {
    "PLAIN": "plain",
    "SCRAM-SHA-256": "scram",
    "SCRAM-SHA-512": "scram",
    "OAUTHBEARER": "oauthbearer",
}
"""The module name of each SASL mechanism."""

ENABLED = "sasl.enabled.mechanisms"
HANDLER = "sasl.server.callback.handler.class"
_BUILT_IN_HANDLERS: Mapping[str, str] = {
    "plain": "org.apache.kafka.common.security.plain.internals.PlainServerCallbackHandler",
    "scram": "org.apache.kafka.common.security.scram.internals.ScramServerCallbackHandler",
}


def serve_mechanisms(
    listener: str, config: Config, env: Env, known: Callable[[], Known]
) -> dict[str, Callable[[], ServerExchange]]:
    """Return a server exchange factory for each of a listener's mechanisms. Raise ConfigError if one is unusable."""
    own = config.for_listener(listener)
    served = {}
    if not own.list(ENABLED):
        allowed = f"at least one of {', '.join(MODULES)}, or no client can authenticate (listener {listener})"
        raise ConfigError(ENABLED, own.text(ENABLED), own.origin(ENABLED), allowed)
    for mechanism in own.list(ENABLED):
        module = MODULES.get(mechanism)
        if module is None:
            allowed = f"a list of supported mechanisms: {', '.join(MODULES)}"
            if mechanism == "GSSAPI":
                allowed += ". GSSAPI (Kerberos) is not supported"
                allowed += "" if own.is_given(ENABLED) else ", but it is the default for a SASL listener"
            raise ConfigError(ENABLED, own.text(ENABLED), own.origin(ENABLED), f"{allowed} (listener {listener})")
        ground = Ground(mechanism, listener, config.for_listener(listener, mechanism), env, known)
        handler = ground.config.optional_str(HANDLER)
        if handler and mechanism != "OAUTHBEARER" and handler != _BUILT_IN_HANDLERS[module]:
            allowed = "unset, because Java classes cannot be loaded; define users in sasl.jaas.config or as SCRAM users"
            raise ConfigError(HANDLER, handler, ground.config.origin(HANDLER), allowed)
        served[mechanism] = import_module(f"blumfeld.security.sasl.{module}").serve(ground)
    return served


def client_login(ground: ClientGround, mechanism_property: str = "sasl.mechanism") -> ClientLogin:
    """Build a client's SASL login from its configuration. Raise ConfigError if the configuration is invalid.

    `mechanism_property` is the property name used in error messages.
    """
    module = MODULES.get(ground.mechanism)
    if module is None:
        allowed = f"one of {', '.join(MODULES)}"
        raise ConfigError(mechanism_property, ground.mechanism, "default or configured", allowed)
    return ClientLogin(ground.mechanism, import_module(f"blumfeld.security.sasl.{module}").connect(ground))
