"""Client-side security settings for connecting to a listener: TLS, SASL, both or neither.

CLI commands and inter-node connections are both configured with these properties: `security.protocol`,
`sasl.mechanism`, `sasl.jaas.config` and `ssl.*`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple, Protocol

if TYPE_CHECKING:
    from ssl import SSLContext

    from blumfeld.config.kafka_config import Config
    from blumfeld.env.environment import Env
    from blumfeld.security.sasl.exchange import ClientLogin


class ClientSecurity(NamedTuple):
    """The TLS context and SASL login for outgoing connections to a listener."""

    tls: SSLContext | None = None
    login: ClientLogin | None = None

    def current(self) -> ClientSecurity:
        """Return this object, because static security settings never change."""
        return self

    def on_authentication_failure(self, reason: str) -> None:
        """Do nothing, because the authentication failure is already raised to the caller."""

    def configure(self, config: Config) -> None:
        """Do nothing, because these security settings do not follow configuration changes."""


class ClientSecurityProvider(Protocol):
    """A source of client security settings that can change at run time.

    Connections between nodes use such a source, because a node's credentials can change.
    """

    def current(self) -> ClientSecurity:
        """Return the settings for the next connection. Raise ValueError if no credentials are available."""
        ...

    def on_authentication_failure(self, reason: str) -> None:
        """Handle a connection that failed to authenticate."""
        ...

    def configure(self, config: Config) -> None:
        """Use this configuration for all new connections."""
        ...


PLAINTEXT_SECURITY = ClientSecurity()
"""The settings for a PLAINTEXT listener."""


def build_client_security(
    protocol: str,
    mechanism: str,
    config: Config,
    env: Env,
    *,
    mechanism_property: str = "sasl.mechanism",
    jaas_property: str = "sasl.jaas.config",
) -> ClientSecurity:
    """Build the client security settings for a security protocol. Raise ConfigError if the configuration is invalid.

    Args:
        config: The client's properties. For an inter-node connection, `Config.for_listener(listener, mechanism)`.
        mechanism_property: The name of the mechanism property, for error messages.
        jaas_property: The name of the JAAS property, for error messages.
    """
    login = None
    if protocol.startswith("SASL_"):
        from blumfeld.security.sasl.exchange import SaslClientContext
        from blumfeld.security.sasl.mechanisms import client_login

        login = client_login(SaslClientContext(mechanism, config, env, jaas_property), mechanism_property)
    tls = None
    if protocol.endswith("SSL"):
        from blumfeld.security.tls.contexts import client_context

        tls = client_context(config)
    return ClientSecurity(tls, login)


def client_security_from_properties(properties: dict[str, str], origin: str, env: Env) -> ClientSecurity:
    """Build client security settings from Kafka client properties. Raise ConfigError if they are invalid."""
    from blumfeld.config.kafka_config import Config, Layer
    from blumfeld.config.listeners import SECURITY_PROTOCOLS
    from blumfeld.config.values import ConfigError

    config = Config([Layer(origin, properties)])
    name = "security.protocol"
    protocol = properties.get(name, "PLAINTEXT").strip().upper()
    if protocol not in SECURITY_PROTOCOLS:
        raise ConfigError(name, properties[name], origin, f"one of {', '.join(SECURITY_PROTOCOLS)}")
    if name not in properties and (config.is_given("sasl.jaas.config") or "sasl.mechanism" in properties):
        raise ConfigError(
            name, None, origin, "SASL_PLAINTEXT or SASL_SSL when sasl.mechanism or sasl.jaas.config is set"
        )
    return build_client_security(protocol, properties.get("sasl.mechanism", "GSSAPI").strip(), config, env)
