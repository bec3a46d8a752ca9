"""Creation and binding of a listener, with its TLS and SASL setup."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from typing import TYPE_CHECKING

from blumfeld.broker.middleware.chain import Layer
from blumfeld.broker.network.connection import Connection
from blumfeld.broker.network.listener import Listener
from blumfeld.node.errors import StartError, explain_bind_error
from blumfeld.node.ports import free_port

if TYPE_CHECKING:
    from blumfeld.broker.dispatch import Dispatcher
    from blumfeld.broker.middleware.topic_metrics import Meter
    from blumfeld.broker.network.connection_limits import ConnectionLimits
    from blumfeld.broker.network.tls_listener import TlsListener
    from blumfeld.config.kafka_config import Config
    from blumfeld.config.listeners import Endpoint, Listeners
    from blumfeld.env.environment import Env
    from blumfeld.security.sasl.exchange import CredentialStore


async def listen(
    endpoint: Endpoint,
    env: Env,
    config: Config,
    dispatcher: Dispatcher,
    admission: ConnectionLimits,
    undo: list[Callable[[], Awaitable[object]]],
    credential_store: Callable[[], CredentialStore],
    on_closed: Callable[[int], None] | None = None,
) -> Listener:
    """Bind a listener, and append the callback that stops it to the list `undo`.

    `credential_store` is a function that returns the current SASL credentials.

    Raises StartError if the address cannot be bound, and ConfigError if the TLS or SASL configuration is invalid.
    """
    connect = _connection_factory(endpoint, env, config, credential_store)
    listener = Listener(
        endpoint.name,
        env,
        config,
        dispatcher,
        on_closed,
        admission=admission,
        connect=connect,
        encryption=_encryption(endpoint, env, config),
    )
    try:
        await listener.start(endpoint.host, endpoint.port)
    except OSError as error:
        raise StartError(explain_bind_error(endpoint.host, endpoint.port, error)) from error
    undo.append(listener.stop)
    return listener


def add_request_metrics(dispatcher: Dispatcher, meter: Meter | None) -> None:
    """Add middleware to `dispatcher` that counts and times requests, unless metrics are disabled (`meter` is None)."""
    if meter is not None:
        from blumfeld.broker.middleware.request_metrics import RequestMetrics

        dispatcher.set_middleware(Layer.METRICS, RequestMetrics(meter.requests))


def _connection_factory(
    endpoint: Endpoint, env: Env, config: Config, credential_store: Callable[[], CredentialStore]
) -> Callable[[Listener], Connection]:
    """Return the connection factory for the listener's security protocol."""
    if not endpoint.security_protocol.startswith("SASL_"):
        return Connection
    from blumfeld.broker.network.sasl_connection import SaslConnection
    from blumfeld.broker.network.sasl_listener import SaslListener

    sasl_listener = SaslListener(endpoint, config, env, credential_store)
    return lambda listener: SaslConnection(listener, sasl_listener)


def _encryption(endpoint: Endpoint, env: Env, config: Config) -> TlsListener | None:
    """Return the TLS layer of a listener, or None if the listener does not use TLS. Raises ConfigError."""
    if not endpoint.security_protocol.endswith("SSL"):
        return None
    from blumfeld.broker.network.tls_listener import TlsListener

    return TlsListener(env, config, endpoint.name, is_sasl=endpoint.security_protocol == "SASL_SSL")


def check_encryption(endpoints: Iterable[Endpoint], config: Config) -> None:
    """Validate the TLS configuration of all listeners before anything is written or bound. Raises ConfigError."""
    for endpoint in endpoints:
        if endpoint.security_protocol.endswith("SSL"):
            from blumfeld.security.tls.credentials import Credentials

            Credentials(config, endpoint.name, is_sasl=endpoint.security_protocol == "SASL_SSL")


def with_controller_ports(listeners: Listeners) -> Listeners:
    """Replace port 0 in controller listeners with a free port.

    The metadata quorum needs the port number before the listener is bound. Raises OSError if no port is free.
    """
    taken: set[int] = set()
    ports = {}
    for end in listeners.controller:
        ports[end.name] = end.port or free_port(end.host, taken)
        taken.add(ports[end.name])

    def with_ports(endpoints: tuple[Endpoint, ...]) -> tuple[Endpoint, ...]:
        return tuple(end if end.port else end._replace(port=ports[end.name]) for end in endpoints)

    return listeners._replace(
        controller=with_ports(listeners.controller), controller_advertised=with_ports(listeners.controller_advertised)
    )
