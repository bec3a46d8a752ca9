"""The reasons why some options have no effect, for startup warnings."""

from __future__ import annotations

from typing import Final

NO_JAVA: Final = "Java classes cannot be loaded"
_TIERED: Final = "tiered storage is not supported, so all data stays on the local disks"
REASONS: Final = {
    "client.quota.callback.class": f"{NO_JAVA}; set quotas with `blumfeld quotas`",
    "controlled.shutdown.enable": "a broker always transfers its partition leadership before it shuts down",
    "early.start.listeners": "client listeners serve requests only when the broker is ready",
    "group.streams.topology.description.plugin.class": f"{NO_JAVA}; topology descriptions are not stored",
    "log.local.retention.": _TIERED,
    "log.remote.": _TIERED,
    "metric.reporters": f"{NO_JAVA}; set blumfeld.metrics.port for Prometheus metrics",
    "remote.log.": _TIERED,
    "sasl.client.callback.handler.class": f"{NO_JAVA}; this node authenticates to others with its sasl.jaas.config",
    "sasl.kerberos.": "Kerberos is not supported",
    "sasl.login.callback.handler.class": f"{NO_JAVA}; this node authenticates to others with its sasl.jaas.config",
    "sasl.login.class": f"{NO_JAVA}; this node authenticates to others with its sasl.jaas.config",
    "sasl.oauthbearer.": (
        "Blumfeld requests OAuth tokens only from sasl.oauthbearer.token.endpoint.url, with a client ID and secret"
    ),
    "ssl.": "Blumfeld uses OpenSSL instead of Java's TLS implementation",
    "telemetry.": "client telemetry is not supported",
    "transaction.two.phase.commit.enable": "two-phase commit is not supported",
}
"""The reason why an option has no effect, by name prefix. Other options without effect are reported as tuning."""
