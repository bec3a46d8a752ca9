"""Connection limits across all listeners of a broker.

The limits are `max.connections` (also per listener) and `max.connections.per.ip` with its overrides. A connection over
a limit is closed immediately. (Apache Kafka instead delays accepting connections over `max.connections`.) There is one
exception, which Kafka also makes: a broker with several listeners admits an inter-broker connection even at
`max.connections`, by closing the least recently used client connection. Creation rates are enforced in
`connection_rates.py`.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Mapping
from typing import TYPE_CHECKING

from blumfeld.broker.network.request_budget import RequestBudget
from blumfeld.config.options import BROKER_OPTIONS, LISTENER_PREFIX
from blumfeld.config.values import ConfigError, parse

if TYPE_CHECKING:
    from blumfeld.broker.network.connection import Connection
    from blumfeld.broker.network.connection_rates import ConnectionRates
    from blumfeld.broker.network.tls_transport import TlsTransport
    from blumfeld.cluster.metadata.security import QuotaEntity
    from blumfeld.config.kafka_config import Config
    from blumfeld.env.net import Network

_log = logging.getLogger("blumfeld.broker.admission")

_TOTAL = "max.connections"
_PER_HOST = "max.connections.per.ip"
_OVERRIDES = "max.connections.per.ip.overrides"
_RATE = "max.connection.creation.rate"
_MAX_COUNT_DIGITS = 12


class ConnectionLimits:
    """The connection counts and limits of one broker or controller, across its listeners.

    Args:
        config: The initial limits.
        protected: The name of the inter-broker listener, if there are also other listeners.
    """

    def __init__(self, config: Config, protected: str | None = None) -> None:
        self._protected = protected
        self._admitted: dict[Connection | TlsTransport, tuple[str, str]] = {}
        self._count_by_listener: Counter[str] = Counter()
        self._count_by_host: Counter[str] = Counter()
        self._addresses: dict[str, set[str]] = {}
        queued = config.int("queued.max.request.bytes")
        self.budget = RequestBudget(queued) if queued > 0 else None
        self.rates: ConnectionRates | None = None
        """The connection creation rate limits, or None if none has been configured."""
        self.configure(config)

    def __len__(self) -> int:
        """Return the number of open connections."""
        return len(self._admitted)

    @property
    def has_ip_limits(self) -> bool:
        """Whether the number or the rate of connections is limited per IP address."""
        limits_number = bool(self._overrides) or self._max_per_host != BROKER_OPTIONS[_PER_HOST].default
        return limits_number or (self.rates is not None and self.rates.has_ip_quotas)

    def configure(self, config: Config) -> None:
        """Apply new limits to future connections. Raise ConfigError if they are invalid."""
        overrides = _overrides(config.str(_OVERRIDES), config.origin(_OVERRIDES))
        self._max_by_listener = _listener_limits(config, _TOTAL)
        self._configure_rates(config)
        self._max_total = config.int(_TOTAL)
        self._max_per_host = config.int(_PER_HOST)
        self._overrides = overrides
        self._apply_overrides()

    def _apply_overrides(self) -> None:
        self._max_by_host = {
            address: limit for host, limit in self._overrides for address in self._addresses.get(host, {host})
        }

    def _configure_rates(self, config: Config) -> None:
        rate, by_listener = config.int(_RATE), _listener_limits(config, _RATE)
        limit = None if rate == BROKER_OPTIONS[_RATE].default else rate
        if self.rates is None and (limit is not None or by_listener):
            self.rates = self._make_rates(config)
        if self.rates is not None:
            self.rates.configure(limit, by_listener)

    def update_quotas(self, quotas: Mapping[QuotaEntity, Mapping[str, float]], config: Config) -> None:
        """Apply the per-IP connection rate quotas."""
        if self.rates is None and any(kind == "ip" for entity in quotas for kind, _ in entity):
            self.rates = self._make_rates(config)
        if self.rates is not None:
            self.rates.update_quotas(quotas)

    def _make_rates(self, config: Config) -> ConnectionRates:
        from blumfeld.broker.network.connection_rates import ConnectionRates

        return ConnectionRates(config, self._protected)

    def reconfigure(self, config: Config) -> None:
        """Apply dynamically changed limits. Invalid ones are logged and ignored."""
        try:
            self.configure(config)
        except ConfigError as error:
            _log.warning("%s; keeping the previous connection limits", error)

    async def resolve_overrides(self, config: Config, network: Network) -> None:
        """Resolve the host names in the per-IP overrides. Raise ConfigError if one does not resolve.

        This runs once at startup, so a host name added dynamically takes effect after the next restart.
        """
        for host, _ in self._overrides:
            self._addresses[host] = await _addresses(host, config.origin(_OVERRIDES), network)
        self._apply_overrides()  # `config` lacks the dynamic limits, which may already apply

    def admit(self, connection: Connection | TlsTransport, listener: str, host: str) -> str | None:
        """Admit a new connection if the connection limits allow it.

        Return None if it was admitted, and otherwise the name of the limit that it exceeds.
        """
        listener_limit = self._max_by_listener.get(listener.lower())
        if listener_limit is not None and self._count_by_listener[listener] >= listener_limit:
            return f"{LISTENER_PREFIX}{listener.lower()}.{_TOTAL}"
        if self._count_by_host[host] >= self._max_by_host.get(host, self._max_per_host):
            return _PER_HOST
        if len(self._admitted) >= self._max_total and not self._make_room(listener):
            return _TOTAL
        self._admitted[connection] = (listener, host)
        self._count_by_listener[listener] += 1
        self._count_by_host[host] += 1
        return None

    def remove(self, connection: Connection | TlsTransport) -> None:
        """Stop counting a connection. Do nothing if it was not admitted."""
        key = self._admitted.pop(connection, None)
        if key is not None:
            for counter, name in zip((self._count_by_listener, self._count_by_host), key, strict=True):
                counter[name] -= 1
                if not counter[name]:
                    del counter[name]

    def _make_room(self, listener: str) -> bool:
        """Close the least recently used client connection, so that an inter-broker connection can be admitted.

        Return whether a connection was closed.
        """
        if listener != self._protected:
            return False
        others = [connection for connection, key in self._admitted.items() if key[0] != listener]
        if not others:
            return False
        least_recent = min(others, key=lambda connection: connection.last_activity)
        self.remove(least_recent)
        least_recent.abort()
        return True


def _listener_limits(config: Config, option: str) -> dict[str, int]:
    """Return the per-listener values of a connection limit, keyed by listener name.

    The values come from `listener.name.<listener>.<option>`. Raise ConfigError if one is invalid.
    """
    limits = {}
    for name, text in config.unknown.items():
        if name.startswith(LISTENER_PREFIX) and name.endswith("." + option):
            limit = parse(BROKER_OPTIONS[option], text, name)
            assert isinstance(limit, int)
            limits[name[len(LISTENER_PREFIX) : -len(option) - 1]] = limit
    return limits


def _overrides(text: str, origin: str) -> list[tuple[str, int]]:
    """Parse a list of `host:count` entries. Raise ConfigError if it is malformed."""
    limits = []
    for entry in filter(None, (part.strip() for part in text.split(","))):
        host, _, count = entry.rpartition(":")
        if not host or not count.strip().isdecimal() or len(count) > _MAX_COUNT_DIGITS:
            raise ConfigError(
                _OVERRIDES, text, origin, f"a comma-separated list of address:count entries, not {entry!r}"
            )
        limits.append((host.strip().removeprefix("[").removesuffix("]"), int(count)))
    return limits


async def _addresses(host: str, origin: str, network: Network) -> set[str]:
    try:
        return set(await network.names.addresses(host))
    except (OSError, ValueError) as error:
        raise ConfigError(
            _OVERRIDES, host, origin, f"a list of IP addresses or resolvable host names ({error})"
        ) from error
