"""Choose the environment variables that a test's brokers inherit from the test process.

Variables that set a node's identity, listeners or data directories are not inherited, because they are meant for the
broker that the application uses outside of tests. Other broker variables apply as usual, except that an invalid value
is ignored with a warning.
"""

from __future__ import annotations

import functools
import logging
import os
import warnings
from typing import TYPE_CHECKING

from blumfeld.config.kafka_config import load
from blumfeld.config.placeholders import PROVIDERS
from blumfeld.config.values import ConfigError
from blumfeld.config.variables import (
    CREATE_TOPICS,
    CREATE_TOPICS_SEPARATOR,
    environment_properties,
    without_node,
)
from blumfeld.launch.settings.inputs import with_placeholders_resolved

if TYPE_CHECKING:
    from collections.abc import Mapping

    from blumfeld.node.plan import Plan


_REPLICA_COUNT_SUFFIXES = ("replication.factor", "min.insync.replicas", "min.isr")
"""The suffixes of the properties whose value is a number of replicas."""


def environment_of(plan: Plan) -> dict[str, str]:
    """Return the environment variables for a test cluster's brokers, based on this process's environment."""
    environment = without_node(os.environ)
    environment |= {name: os.environ[name] for name in (CREATE_TOPICS, CREATE_TOPICS_SEPARATOR) if name in os.environ}
    while (error := _first_config_error(plan, environment)) is not None:
        invalid = [name for name in environment if error.name in environment_properties({name: environment[name]})]
        if not invalid:  # not caused by a variable; the broker will report it
            break
        for name in invalid:
            del environment[name]
        _warn(f"The test brokers ignore {', '.join(invalid)} from the environment: {error}")
    return environment


def _first_config_error(plan: Plan, environment: Mapping[str, str]) -> ConfigError | None:
    """Check whether the environment variables in `environment` give the cluster's brokers a valid configuration.

    Return the first error, or None if there is none.
    """
    brokers = len(plan.nodes)
    try:
        config = load(
            profile=plan.profile,
            brokers=brokers,
            environment=environment,
            settings=[setting for setting in plan.settings if setting.startswith(PROVIDERS)],
            expand=lambda layers: with_placeholders_resolved(layers, environment),
        )
    except ConfigError as error:
        return error
    for name in environment_properties(environment):
        if name.endswith(_REPLICA_COUNT_SUFFIXES) and name in config and config.int(name) > brokers:
            allowed = f"at most {brokers}, the number of brokers"
            return ConfigError(name, config.text(name), "environment", allowed)
    return None


@functools.cache
def _warn(text: str) -> None:
    """Issue a warning, at most once per process for each text.

    If warnings are configured as errors, log the text instead, because the test is not at fault.
    """
    try:
        warnings.warn(text, stacklevel=_CALLER_STACK_LEVEL)
    except UserWarning:
        logging.getLogger("blumfeld.testing").warning("%s", text)


_CALLER_STACK_LEVEL = 7
"""The `stacklevel` that makes a warning point at the test's `with Cluster()` statement."""
