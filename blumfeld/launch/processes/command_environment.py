"""The environment variables with which a user's command finds the cluster that was started for it."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

from blumfeld.checks.audit import AUDIT_VARIABLE
from blumfeld.checks.chaos import chaos
from blumfeld.launch.healthcheck import READY_FILE
from blumfeld.launch.processes.proxy_bypass import loopback_bypass
from blumfeld.launch.processes.registry_environment import OWN_URL, with_registry

if TYPE_CHECKING:
    from blumfeld.node.ready_file import Ready

_OTHER_CLUSTER_VARIABLES: Final = (
    *("BLUMFELD_COMMAND_CONFIG", "BLUMFELD_TOKEN", "BLUMFELD_CONTROL", "BLUMFELD_CLUSTER_CONTROL"),
    *(chaos.SEED_VARIABLE, chaos.RUN_VARIABLE),
    OWN_URL,
    AUDIT_VARIABLE,
)


def without_other_cluster(inherited: Mapping[str, str]) -> dict[str, str]:
    """Return a copy of the variables without those that an enclosing `blumfeld run` has set for its own cluster."""
    return {name: value for name, value in inherited.items() if name not in _OTHER_CLUSTER_VARIABLES}


def command_environment(ready: Ready, ready_file: str, inherited: Mapping[str, str]) -> dict[str, str]:
    """Return the environment variables for the user's command.

    They include the bootstrap servers, the paths of the client configuration files and the control port's URL.
    """
    variables = without_other_cluster(inherited)
    variables |= {"KAFKA_BOOTSTRAP_SERVERS": ready.bootstrap_servers, READY_FILE: ready_file}
    variables |= {f"BLUMFELD_CLIENT_{kind.upper()}": path for kind, path in ready.clients.items()}
    if "java" in ready.clients:
        variables |= loopback_bypass(variables)
        variables["BLUMFELD_COMMAND_CONFIG"] = ready.clients["java"]
    if ready.registry:
        variables = with_registry(variables, ready.registry, ready.read_registry_credentials())
        variables |= loopback_bypass(variables)
    if ready.control:
        variables["BLUMFELD_CONTROL"] = next(iter(ready.control.values()))
    return variables
