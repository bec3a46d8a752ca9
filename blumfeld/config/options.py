"""The options table, indexed by property name as `BROKER_OPTIONS` and `TOPIC_OPTIONS`.

The rows are defined in `tables/`, and a duplicate name fails at import time. Types, defaults and ranges match Apache
Kafka 4, except for the rows in `tables/own.py`.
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
    "Listeners, connections and requests": network.OPTIONS,
    "Transport security (TLS)": tls.OPTIONS,
    "Authentication (SASL)": sasl.OPTIONS,
    "OAuth authentication (OAUTHBEARER)": oauth.OPTIONS,
    "Logs": log.OPTIONS,
    "Replication": replication.OPTIONS,
    "Groups and transactions": groups.OPTIONS,
    "Share groups": shares.OPTIONS,
    "Streams groups": streams.OPTIONS,
    "Delegation tokens": tokens.OPTIONS,
    "Quotas": quotas.OPTIONS,
    "Blumfeld-specific properties": own.OPTIONS,
}
"""The broker options by section, in the order of the reference page."""

BROKER_OPTIONS: dict[str, Option] = index([option for section in SECTIONS.values() for option in section])
TOPIC_OPTIONS: dict[str, Option] = index(topic.OPTIONS)

LISTENER_PREFIX = "listener.name."
"""The prefix of listener-specific overrides: `listener.name.<listener>.<property>`."""

AUTHORIZER_PROPERTIES = frozenset({"allow.everyone.if.no.acl.found", "super.users"})
"""The properties that Apache Kafka's authorizer reads. They are valid but are not broker options."""


_STANDARD_PLUGINS = {
    "alter.config.policy.class.name": (),
    "create.topic.policy.class.name": (),
    "principal.builder.class": ("DEFAULTKAFKAPRINCIPALBUILDER",),
    "security.providers": (),
    "ssl.trustmanager.algorithm": ("PKIX", "SUNPKIX", "X509", "SUNX509"),
}


def is_standard_plugin(name: str, text: str) -> bool:
    """Return whether a setting works without a custom Java security or policy plugin.

    The result is false only if `name` is a plugin property and `text` is neither empty nor a standard value.
    """
    standard = _STANDARD_PLUGINS.get(name)
    return standard is None or text.strip().rpartition(".")[2].upper() in ("", *standard)


def is_known(name: str) -> bool:
    """Return whether the broker recognizes a property name.

    It recognizes broker options, their per-listener overrides, authorizer settings, `config.providers.*` settings and
    the notes that `blumfeld reassign` keeps about its throttle.
    """
    return is_plugin_property(name) or name.startswith("blumfeld.reassignment.") or find_option(name) is not None


def is_plugin_property(name: str) -> bool:
    """Return whether a property configures the authorizer or a config provider, which read it once at the start."""
    return name in AUTHORIZER_PROPERTIES or name.startswith("config.providers.")


def redact_value(name: str, text: str) -> str:
    """Return a property's value for display, or a placeholder if the property is sensitive or unknown."""
    if name in AUTHORIZER_PROPERTIES:
        return text
    option = find_option(name)
    return HIDDEN if option is None or option.sensitive else text


def find_option(name: str) -> Option | None:
    """Return the option that a property sets, or None. Use `is_known` to decide whether a property is unknown.

    A listener or SASL mechanism prefix in the property name is ignored.
    """
    if not name.startswith(LISTENER_PREFIX):
        return BROKER_OPTIONS.get(name)
    base = name[len(LISTENER_PREFIX) :].partition(".")[2]
    return BROKER_OPTIONS.get(base) or BROKER_OPTIONS.get(base.partition(".")[2])
