"""Choose the environment variables that a test's brokers inherit from the test process.

Variables that set a node's identity, listeners or data directories are not inherited, because they are meant for the
broker that the application uses outside of tests. The others follow the rules in `launch/settings/shared_variables.py`.
"""

from __future__ import annotations

import functools
import os
from contextlib import suppress
from typing import TYPE_CHECKING

from blumfeld.config.restrictions import CLIENT_AUTH, is_security_property
from blumfeld.config.values import ConfigError
from blumfeld.config.variables import (
    CREATE_TOPICS,
    CREATE_TOPICS_SEPARATOR,
    PREFIX,
    environment_properties,
    without_node,
)
from blumfeld.launch.settings.planning import StartOptions
from blumfeld.launch.settings.resolution import Resolved, resolve_planned
from blumfeld.launch.settings.shared_variables import resolve_shared
from blumfeld.node.plan import Plan, PlanError
from blumfeld.testing.helpers.notices import warn_without_failing

if TYPE_CHECKING:
    from collections.abc import Mapping

_REPLICA_COUNT_SUFFIXES = ("replication.factor", "min.insync.replicas", "min.isr")
"""The suffixes of the properties whose value is a number of replicas."""
_NO_RESTRICTIONS = (
    *("sasl.jaas.config", "sasl.login.", "sasl.kerberos.", "ssl.key", "ssl.truststore.", "password"),
    *("oauthbearer.client.", "oauthbearer.assertion.", "jwks.endpoint.refresh.", "jwks.endpoint.retry.", "ssl.allow."),
)
"""Parts of the names of credentials, which a test cluster generates, and of properties that keep no client out."""
_USED_ONLY_BY = {"SSL": ("ssl.",), "SASL": ("sasl.", "delegation.token.", "connections.max.reauth.ms")}
"""The prefixes of the properties that have no effect unless a listener uses the protocol."""

service_variables: set[str] = set()
"""The variables of `blumfeld_env`, which are meant for the service even if one is named like a broker property."""

_warn = functools.cache(warn_without_failing)
"""Issues each warning once per process, although every start of a broker reads the variables again."""


def environment_of(plan: Plan) -> dict[str, str]:
    """Return the environment variables for a test cluster's brokers, based on this process's environment."""
    environment = without_node({name: value for name, value in os.environ.items() if name not in service_variables})
    environment |= {name: os.environ[name] for name in (CREATE_TOPICS, CREATE_TOPICS_SEPARATOR) if name in os.environ}
    if any(name.startswith(PREFIX) for name in environment):
        is_dispensable = functools.partial(_is_dispensable, plan)
        with suppress(ConfigError, PlanError, OSError):  # the broker meets the same error, and reports it
            resolve_shared(environment, lambda: _resolve(plan, environment), _warn, is_dispensable)
    return environment


def _resolve(plan: Plan, environment: Mapping[str, str]) -> Resolved:
    """Resolve the first broker's configuration. Also raise ConfigError if a variable needs more brokers."""
    resolved = resolve_planned(plan, plan.nodes[0].id, StartOptions(), environment)
    config, brokers = resolved.config, len(plan.nodes)
    for name in environment_properties(environment):
        if name.endswith(_REPLICA_COUNT_SUFFIXES) and name in config and config.int(name) > brokers:
            raise ConfigError(name, config.text(name), config.origin(name), f"at most {brokers}, the number of brokers")
    return resolved


def _is_dispensable(plan: Plan, name: str, value: str) -> bool:
    """Return whether the cluster admits no additional client if it skips this invalid value."""
    from blumfeld.node.cluster_security import read_node_properties

    if not is_security_property(name) or not value.strip() or any(part in name for part in _NO_RESTRICTIONS):
        return True
    if name == CLIENT_AUTH and value.strip().lower() in ("false", "no", "off", "0"):
        return True
    generated = read_node_properties(plan.security_directory) if plan.security_directory else {}
    clients = generated.get("listener.security.protocol.map", "").partition(",")[0]
    listeners = " ".join((clients, *(text for text in plan.settings if text.startswith("listener")))).upper()
    return any(name.startswith(prefixes) and protocol not in listeners for protocol, prefixes in _USED_ONLY_BY.items())
