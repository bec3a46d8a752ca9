"""The options table: every property by name.

Owns the two indexes, `BROKER_OPTIONS` and `TOPIC_OPTIONS`; the rows are in `tables/`. Data only; a name
declared twice is refused at import. Types, defaults and ranges are Apache Kafka 4's unless `tables/own.py`
has the row.
"""

from __future__ import annotations

from blumfeld.config.tables import (
    groups,
    log,
    network,
    node,
    oauth,
    own,
    quotas,
    replication,
    sasl,
    shares,
    streams,
    tls,
    tokens,
    topic,
)
from blumfeld.config.values import HIDDEN, Option, index

SECTIONS: dict[str, tuple[Option, ...]] = {
    "Node and controller": node.OPTIONS,
    "Listeners, connections, requests": network.OPTIONS,
    "Transport security (TLS)": tls.OPTIONS,
    "Logins (SASL)": sasl.OPTIONS,
    "Logins with bearer tokens": oauth.OPTIONS,
    "Logs": log.OPTIONS,
    "Replication": replication.OPTIONS,
    "Groups and transactions": groups.OPTIONS,
    "Share groups": shares.OPTIONS,
    "Streams groups": streams.OPTIONS,
    "Delegation tokens": tokens.OPTIONS,
    "Quotas": quotas.OPTIONS,
    "Blumfeld's own": own.OPTIONS,
}
"""Broker options by subject, in the order of the documentation."""

BROKER_OPTIONS: dict[str, Option] = index([option for section in SECTIONS.values() for option in section])
TOPIC_OPTIONS: dict[str, Option] = index(topic.OPTIONS)

LISTENER_PREFIX = "listener.name."
"""`listener.name.<listener>.<property>` gives one listener a value of its own."""

OF_AUTHORIZERS = frozenset({"allow.everyone.if.no.acl.found", "super.users"})
"""Apache Kafka's authorizer reads them; no broker has them among its options."""


_STANDARD_PLUGINS = {
    "alter.config.policy.class.name": (),
    "create.topic.policy.class.name": (),
    "principal.builder.class": ("DEFAULTKAFKAPRINCIPALBUILDER",),
    "security.providers": (),
    "ssl.trustmanager.algorithm": ("PKIX", "SUNPKIX", "X509", "SUNX509"),
}


def is_standard_plugin(name: str, text: str) -> bool:
    """Return False if the value selects Java code that decides which clients or requests are accepted."""
    standard = _STANDARD_PLUGINS.get(name)
    return standard is None or text.strip().rpartition(".")[2].upper() in ("", *standard)


def is_known(name: str) -> bool:
    """Whether a broker property is in the table, by itself or for one listener, or configures a config provider."""
    return name in OF_AUTHORIZERS or name.startswith("config.providers.") or option_behind(name) is not None


def shown(name: str, text: str) -> str:
    """What may be said of a property's value: nothing, where it may be a secret."""
    option = option_behind(name)
    return HIDDEN if option is None or option.sensitive else text


def option_behind(name: str) -> Option | None:
    """The option that a property gives a value, also to one listener or to one mechanism of it; None where there is
    none."""
    if not name.startswith(LISTENER_PREFIX):
        return BROKER_OPTIONS.get(name)
    base = name[len(LISTENER_PREFIX) :].partition(".")[2]
    return BROKER_OPTIONS.get(base) or BROKER_OPTIONS.get(base.partition(".")[2])
