"""What brokers of a test get of the surrounding job's environment.

Variables that say which node a broker is, where it listens and where its data are, are meant for the application's own
broker, and stay away. Others count, as for any broker; where a value is refused, it is passed over with a warning.
"""

from __future__ import annotations

import functools
import logging
import os
import warnings
from typing import TYPE_CHECKING

from blumfeld.config.placeholders import PROVIDERS
from blumfeld.config.sources import load
from blumfeld.config.values import ConfigError
from blumfeld.config.variables import (
    CREATE_TOPICS,
    CREATE_TOPICS_SEPARATOR,
    environment_properties,
    without_node,
)
from blumfeld.launch.inputs import with_placeholders_resolved

if TYPE_CHECKING:
    from collections.abc import Mapping

    from blumfeld.launch.plan import Plan


_COPIES = ("replication.factor", "min.insync.replicas", "min.isr")
"""Properties that end so ask for a number of replicas."""


def environment_of(plan: Plan) -> dict[str, str]:
    """The environment for the nodes of a plan, from this process's as it is now."""
    environment = without_node(os.environ)
    environment |= {name: os.environ[name] for name in (CREATE_TOPICS, CREATE_TOPICS_SEPARATOR) if name in os.environ}
    while (refusal := _refusal(plan, environment)) is not None:
        refused = [name for name in environment if refusal.name in environment_properties({name: environment[name]})]
        if not refused:  # not of the environment: the broker itself will say it
            break
        for name in refused:
            del environment[name]
        _warn(f"{', '.join(refused)} is passed over by the brokers of this test: {refusal}")
    return environment


def _refusal(plan: Plan, environment: Mapping[str, str]) -> ConfigError | None:
    """What is wrong with the first property that these nodes can't have."""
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
        if name.endswith(_COPIES) and name in config and config.int(name) > brokers:
            allowed = f"at most {brokers}, as many as there are brokers"
            return ConfigError(name, config.text(name), "environment", allowed)
    return None


@functools.cache
def _warn(text: str) -> None:
    """Once each process; not as an error, should warnings be errors: the variable is none of this test's."""
    try:
        warnings.warn(text, stacklevel=_USER)
    except UserWarning:
        logging.getLogger("blumfeld.testing").warning("%s", text)


_USER = 7
"""Frames from there to who writes `with Cluster()`."""
