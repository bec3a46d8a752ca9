"""The cluster of a program, and the environment variables with which the program finds it."""

from __future__ import annotations

import os
import sys
import sysconfig
from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import TYPE_CHECKING

from blumfeld.testing.helpers.owners import owners

if TYPE_CHECKING:
    from blumfeld.control.client import Control
    from blumfeld.node.ready_file import Ready
    from blumfeld.testing.cluster_state import ClusterState
    from blumfeld.testing.connection import Connection
    from blumfeld.testing.registry import SchemaRegistry
    from blumfeld.testing.services.command import Command


@dataclass(frozen=True)
class Target:
    """The cluster of a program. The functions are called for each start, because a cluster can be restarted.

    Attributes:
        cluster: The state of the `Cluster`, or None if the brokers are external.
        describe: A function that returns the content of the `Cluster`'s ready file.
        external_start: The context of a start on an external cluster. Only `kafka_session` has one, and `reads` there
            needs it.
    """

    bootstrap_servers: str
    connect: Callable[[], Connection]
    get_registry: Callable[[], SchemaRegistry | None]
    cluster: ClusterState | None = None
    start_brokers: Callable[[], None] = lambda: None
    describe: Callable[[], Ready] | None = None
    external_start: Callable[[], AbstractContextManager[None]] | None = None

    def get_controls(self) -> list[Control]:
        """Return the control ports of the brokers that run and are not paused."""
        brokers = self.cluster.brokers.values() if self.cluster else ()
        return [broker.control for broker in brokers if broker.is_running and not broker.is_paused]

    def has_faults(self) -> bool:
        """Return whether a broker is unavailable or injects faults now."""
        assert self.cluster is not None
        active = (found for name in ("faults", "cluster-faults", "chaos") for found in self.cluster.call_brokers(name))
        return not self.cluster.is_serving or any(active)

    def variables(self, command: Command, directory: str) -> dict[str, str]:
        """Return the variables of a start, and write the files that they name into `directory`."""
        from blumfeld.launch.processes.client_tools import install_client_tools
        from blumfeld.launch.processes.command_environment import command_environment
        from blumfeld.launch.processes.registry_environment import with_registry

        variables = {"PYTHONUNBUFFERED": "1", **command.inherited, "KAFKA_BOOTSTRAP_SERVERS": self.bootstrap_servers}
        if self.describe is not None:
            ready, ready_file = self.describe(), os.path.join(directory, "ready.json")
            ready.write(ready_file)
            variables = command_environment(ready, ready_file, variables)
            variables |= {"BLUMFELD_CLUSTER_CONTROL": ready.cluster_control} if ready.cluster_control else {}
        if registry := self.get_registry():
            variables = with_registry(variables, registry.url, registry.user_info or "")
        variables |= owners.current.settings.variables(self.bootstrap_servers, registry)
        variables["PATH"] = _with_scripts(variables.get("PATH", os.defpath))
        variables |= install_client_tools(os.path.join(directory, "bin"), variables)
        return {name: value for name, value in (variables | command.variables).items() if value is not None}


def _with_scripts(path: str) -> str:
    """Put the programs of the tests' Python environment first in a PATH, as its activation would."""
    scripts = sysconfig.get_path("scripts")
    is_system_directory = sys.prefix == sys.base_prefix and scripts in path.split(os.pathsep)
    return path if is_system_directory else os.pathsep.join((scripts, path))
