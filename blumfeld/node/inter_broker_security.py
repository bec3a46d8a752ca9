"""TLS and SASL settings for connections between nodes. A connection uses its target listener's security protocol.

Brokers connect to each other's inter-broker listener, and all nodes connect to the first listener in
`controller.listener.names`. As in Apache Kafka, the credentials come from the target listener's properties:
`listener.name.<listener>.ssl.*` and `listener.name.<listener>.<mechanism>.sasl.jaas.config`.

Credentials are reloaded when their files or the broker's configs change, and authentication failures are logged with a
rate limit. This module is not used if all listeners are PLAINTEXT. A node without peers needs no credentials, so it
loads them only on first use.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final

from blumfeld.concurrency.executor import ThreadPool
from blumfeld.config.listeners import controllers_listener
from blumfeld.config.values import ConfigError
from blumfeld.security.client_security import PLAINTEXT_SECURITY, ClientSecurity, build_client_security

if TYPE_CHECKING:
    from blumfeld.config.kafka_config import Config
    from blumfeld.config.listeners import Listeners
    from blumfeld.env.environment import Env
    from blumfeld.security.client_security import ClientSecurityProvider

_log = logging.getLogger("blumfeld")

BROKERS: Final = "sasl.mechanism.inter.broker.protocol"
CONTROLLERS: Final = "sasl.mechanism.controller.protocol"
_ENABLED: Final = "sasl.enabled.mechanisms"
FIRST_WARNING_DELAY_S: Final = 1.0
"""The delay before an authentication failure is logged. Failures are transient while a new cluster's users propagate.
"""
WARNING_INTERVAL_S: Final = 300.0
MAX_TRACKED_ERRORS: Final = 100


def access_to_brokers(config: Config, listeners: Listeners, env: Env, *, is_alone: bool) -> ClientSecurityProvider:
    """Return the TLS and SASL settings for connecting to other brokers.

    If the node has peers, the settings are validated now, and invalid ones raise ConfigError.
    """
    own = next((end for end in listeners.broker if end.name == listeners.inter_broker), None)
    if own is None or own.security_protocol == "PLAINTEXT":
        return PLAINTEXT_SECURITY
    access = NodeAccess(config, own.name, own.security_protocol, BROKERS, env)
    if not is_alone:
        if own.security_protocol.startswith("SASL_"):
            _check_is_enabled(config, own.name)
        access.current()
    return access


def access_to_controllers(config: Config, listeners: Listeners, env: Env, *, is_alone: bool) -> ClientSecurityProvider:
    """Return the TLS and SASL settings for connecting to controllers.

    If the node has peers, the settings are validated now, and invalid ones raise ConfigError.
    """
    name, protocol = controllers_listener(config)
    if protocol == "PLAINTEXT":
        return PLAINTEXT_SECURITY
    access = NodeAccess(config, name, protocol, CONTROLLERS, env)
    if not is_alone:
        mechanism = config.str(CONTROLLERS)
        if protocol.startswith("SASL_") and listeners.controller and mechanism.startswith("SCRAM-"):
            reason = (
                "Controllers cannot authenticate to each other with SCRAM, because SCRAM users are available "
                "only after the quorum has elected a leader. Use another mechanism, such as PLAIN"
            )
            raise ConfigError(CONTROLLERS, mechanism, config.origin(CONTROLLERS), reason=reason)
        access.current()
    return access


def _check_is_enabled(config: Config, listener: str) -> None:
    """Raise ConfigError if the inter-broker SASL mechanism is not enabled on the inter-broker listener."""
    mechanism, enabled = config.str(BROKERS), config.for_listener(listener).list(_ENABLED)
    if mechanism not in enabled:
        allowed = f"one of the {_ENABLED} of the inter-broker listener {listener}: {', '.join(enabled)}"
        raise ConfigError(BROKERS, mechanism, config.origin(BROKERS), allowed)


class NodeAccess:
    """A `ClientSecurityProvider` with the TLS and SASL settings for connecting to other nodes.

    The settings are reloaded when the configuration or the certificate files change.
    """

    def __init__(self, config: Config, listener: str, protocol: str, mechanism_property: str, env: Env) -> None:
        self._config = config
        self._listener = listener
        self._protocol = protocol
        self._mechanism_property = mechanism_property
        self._env = env
        self._access: ClientSecurity | None = None
        self._thread = ThreadPool(env.threads, "credentials")
        self._files: object = None
        self._next_warning_at: dict[str, float] = {}  # the next time at which each error may be logged

    def current(self) -> ClientSecurity:
        if self._access is None:
            self._files = self._file_stamps()
            self._access = self._build()
        elif self._file_stamps() != self._files:
            self._files = self._file_stamps()
            self._thread.do(self._reload)
        return self._access

    def configure(self, config: Config) -> None:
        before, self._config = self._listener_config, config
        if self._access is not None and _security_values(self._listener_config) != _security_values(before):
            self._thread.do(self._reload)

    def on_authentication_failure(self, reason: str) -> None:
        now = self._env.clock.monotonic()
        if reason not in self._next_warning_at and len(self._next_warning_at) >= MAX_TRACKED_ERRORS:
            self._next_warning_at.clear()
        if now >= self._next_warning_at.setdefault(reason, now + FIRST_WARNING_DELAY_S):
            self._next_warning_at[reason] = now + WARNING_INTERVAL_S
            _log.warning("Cannot authenticate with another node: %s", reason)

    @property
    def _listener_config(self) -> Config:
        """The configuration in which the target listener's `listener.name.*` properties override the general ones.

        The listener's properties for the selected SASL mechanism are included.
        """
        return self._config.for_listener(self._listener, self._mechanism)

    @property
    def _mechanism(self) -> str:
        return self._config.str(self._mechanism_property)

    def _build(self) -> ClientSecurity:
        return build_client_security(
            self._protocol,
            self._mechanism,
            self._listener_config,
            self._env,
            mechanism_property=self._mechanism_property,
            jaas_property=f"listener.name.{self._listener.lower()}.{self._mechanism.lower()}.sasl.jaas.config",
        )

    def _reload(self) -> None:
        """Reload the credentials, and keep the old ones if that fails. Runs in the worker thread."""
        try:
            self._access = self._build()
        except ConfigError as error:
            _log.warning(
                "Cannot reload the credentials for connections to other nodes; keeping the previous ones: %s", error
            )

    def _file_stamps(self) -> object:
        if not self._protocol.endswith("SSL"):
            return None
        from blumfeld.security.tls.stores import store_fingerprints

        return store_fingerprints(self._listener_config)


def _security_values(config: Config) -> list[object]:
    return [value for name, value in config.items() if name.startswith(("ssl.", "sasl."))]
