"""The registry of supported SASL mechanisms.

Each mechanism's module defines `serve` and `connect`, and is imported only when a listener or client uses it.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from importlib import import_module
from typing import TYPE_CHECKING

from blumfeld.config.values import ConfigError
from blumfeld.security.sasl.exchange import ClientLogin, CredentialStore, SaslClientContext, SaslServerContext

if TYPE_CHECKING:
    from blumfeld.config.kafka_config import Config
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
    listener: str, config: Config, env: Env, credential_store: Callable[[], CredentialStore]
) -> dict[str, Callable[[], ServerExchange]]:
    """Return a server exchange factory for each of a listener's mechanisms. Raise ConfigError if one is unusable."""
    listener_config = config.for_listener(listener)
    factories = {}
    if not listener_config.list(ENABLED):
        reason = (
            f"No client can authenticate on listener {listener} without a SASL mechanism. Enable at least "
            f"one of {', '.join(MODULES)}"
        )
        raise ConfigError(ENABLED, listener_config.text(ENABLED), listener_config.origin(ENABLED), reason=reason)
    for mechanism in listener_config.list(ENABLED):
        module = MODULES.get(mechanism)
        if module is None:
            label = "GSSAPI (Kerberos)" if mechanism == "GSSAPI" else mechanism
            reason = f"{label} is not supported"
            if not listener_config.is_given(ENABLED):
                reason += ", but it is the default for a SASL listener"
            reason += f". For listener {listener}, choose from the supported mechanisms: {', '.join(MODULES)}"
            raise ConfigError(ENABLED, listener_config.text(ENABLED), listener_config.origin(ENABLED), reason=reason)
        context = SaslServerContext(
            mechanism, listener, config.for_listener(listener, mechanism), env, credential_store
        )
        handler = context.config.optional_str(HANDLER)
        if handler and mechanism != "OAUTHBEARER" and handler != _BUILT_IN_HANDLERS[module]:
            reason = (
                "Java classes cannot be loaded. Remove the property, and either define users in sasl.jaas.config or "
                "create SCRAM credentials for them"
            )
            raise ConfigError(HANDLER, handler, context.config.origin(HANDLER), reason=reason)
        factories[mechanism] = import_module(f"blumfeld.security.sasl.{module}").serve(context)
    return factories


def client_login(context: SaslClientContext, mechanism_property: str = "sasl.mechanism") -> ClientLogin:
    """Build a client's SASL login from its configuration. Raise ConfigError if the configuration is invalid.

    `mechanism_property` is the property name used in error messages.
    """
    module = MODULES.get(context.mechanism)
    if module is None:
        allowed = f"one of {', '.join(MODULES)}"
        raise ConfigError(mechanism_property, context.mechanism, "default or configured", allowed)
    return ClientLogin(context.mechanism, import_module(f"blumfeld.security.sasl.{module}").connect(context))
