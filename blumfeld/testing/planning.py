"""Check the arguments of `Cluster` that describe its nodes and data, and plan the cluster from them."""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from blumfeld.config.kafka_config import parse_settings
from blumfeld.config.properties import parse_properties
from blumfeld.config.values import ConfigError
from blumfeld.config.variables import environment_properties, without_node
from blumfeld.launch.settings.planning import StartOptions, inherited_settings, plan_cluster
from blumfeld.launch.settings.saved_settings import CONTROL_PORT, NO_SETTINGS, of_cluster
from blumfeld.node.plan import Plan
from blumfeld.testing.helpers import arguments


def per_broker(label: str, argument: object) -> list[int]:
    """Convert an optional argument that has one integer for each broker to a list."""
    if argument is None:
        return []
    if isinstance(argument, str | bytes) or not isinstance(argument, Sequence):
        raise TypeError(f"{label}: expected a list with one int for each broker, got {argument!r:.60}")
    if not argument:
        raise ValueError(f"{label}: expected one int for each broker, got an empty list")
    return [arguments.number(label, number) for number in argument]


def _configured_node_id(settings: Sequence[str]) -> int | None:
    """Return the valid `node.id` or `broker.id` in `settings`, or None. The broker reports an invalid one."""
    properties = parse_settings(settings)
    text = properties.get("node.id", properties.get("broker.id", "")).strip()
    return int(text) if text.isdecimal() else None


def check_keep_data(keep_data: object, brokers: int, *, has_path: bool) -> None:
    if not isinstance(keep_data, bool | None):
        raise TypeError(f"keep_data: expected True or False, got {keep_data!r:.60}; pass a directory as data=")
    if keep_data is False and (has_path or brokers > 1):
        raise ValueError("keep_data=False: only a single broker without a data directory runs in memory; omit it")


def _sets_control_port(plan: Plan) -> bool:
    """Return whether the profile, a variable or the properties file sets the control port.

    A setting in the plan would override all three.
    """
    if plan.profile == "test" or CONTROL_PORT in environment_properties(without_node(os.environ)):
        return True
    if plan.config_file:
        with suppress(OSError, ConfigError):  # the broker meets the same error, and reports it
            return CONTROL_PORT in parse_properties(Path(plan.config_file).read_bytes(), plan.config_file)
    return False


def plan_for_tests(request: StartOptions) -> Plan:
    """Plan a cluster as `blumfeld up` does, but with a control port and without the saved listener addresses.

    Brokers of a test listen on the plan's ports. The addresses stay saved for `up --brokers N`.
    """
    cluster_directory, inherited, addresses = request.data, NO_SETTINGS, tuple[str, ...]()
    if cluster_directory is not None and (before := Plan.find(cluster_directory)) is not None:
        addresses = before.address_settings
        inherited = inherited_settings(of_cluster(replace(before, address_settings=())), request, cluster_directory)
    plan = plan_cluster(request, cluster_directory, inherited, node_id=_configured_node_id(request.settings))
    control = () if _sets_control_port(plan) else (f"{CONTROL_PORT}=0",)
    return replace(plan, settings=(*control, *plan.settings), address_settings=addresses)
