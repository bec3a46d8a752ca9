"""Run `blumfeld up` in this process, with fakes in place of its nodes, its servers and its terminal."""

from __future__ import annotations

import logging
import os
import shlex
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import MagicMock, Mock

from click.testing import CliRunner

from blumfeld.cli.commands import up
from blumfeld.cli.servers import terminal, up_cluster, up_services, up_start
from blumfeld.config.kafka_config import Layer
from blumfeld.launch.cluster_control import port
from blumfeld.launch.node_process import interpreter
from blumfeld.launch.processes import registry
from blumfeld.launch.processes.registry_environment import URL_PROPERTY
from blumfeld.launch.running import conflicts, detach
from blumfeld.launch.running.records import read_all_records
from blumfeld.node.ready_file import Ready, ReadyBroker
from tests.launch.running.fake_records import HOST, Machine

EXIT_CODE = 7
"""The exit code of the fake node and the fake supervisor."""
CONSOLE_URL, REGISTRY_URL = "http://console.invalid:1", "http://registry.invalid:2"
CONTROLLER = """node.id=1
process.roles=controller
listeners=CONTROLLER://127.0.0.1:7101
controller.listener.names=CONTROLLER
controller.quorum.voters=1@127.0.0.1:7101
log.dirs=logs
"""


def ready_of(*node_ids, **fields):
    return Ready("id", tuple(ReadyBroker(each, 100 + each, HOST, 7000 + each) for each in node_ids), **fields)


class FakeStart:
    """Calling it runs `up` with a line of options.

    Attributes:
        resolved: The configuration of a node that `up` has run itself.
        services: The services of that node.
        records: The process records while the nodes were running.
        while_running: Called while the nodes are running.
    """

    def __init__(self, home: Path, patch) -> None:
        self.machine = Machine(home, patch)
        self.process = self.machine.spawn(os.getpid())
        self.resolved = self.services = self.records = None
        self.while_running = lambda: None
        self.supervisor = Mock(ready_files=[], **{"is_stopping.return_value": False, "stop.return_value": EXIT_CODE})
        self.supervisor.start.return_value, self.supervisor.watch = ready_of(1, 2), self._run
        self.console, self.registry = _server(home / "console", CONSOLE_URL), _server(home / "registry", REGISTRY_URL)
        self.registry.advertise = lambda config: config.with_layer(Layer("--registry", {URL_PROPERTY: REGISTRY_URL}))
        self.calls = SimpleNamespace(
            Supervisor=Mock(return_value=self.supervisor),
            ConsoleProcess=Mock(return_value=self.console),
            RegistryProcess=Mock(return_value=self.registry),
            ClusterPort=Mock(return_value=Mock(url="http://control.invalid:3")),
            serve=Mock(side_effect=self._serve),
            start_detached=Mock(return_value=EXIT_CODE),
            leave_terminal=Mock(),
            own_foreground=Mock(side_effect=nullcontext),
            prepare=Mock(),
            resume=Mock(),
            umask=Mock(),
            bind_error=Mock(return_value=None),
        )
        owners = (
            up_cluster,
            up_services,
            registry,
            port,
            up_start,
            detach,
            detach,
            terminal,
            *[interpreter] * 2,
            os,
            conflicts,
        )
        for owner, (name, fake) in zip(owners, vars(self.calls).items(), strict=True):
            patch.setattr(owner, name, fake)
        kept = {name: value for name, value in os.environ.items() if not name.startswith(("KAFKA_", "BLUMFELD_"))}
        patch.setattr(os, "environ", kept | {"XDG_RUNTIME_DIR": str(home)})
        patch.setattr(logging, "basicConfig", Mock())
        patch.setattr(logging.getLogger(), "handlers", [])
        patch.chdir(home)

    def __call__(self, line: str, **options):
        return CliRunner().invoke(up.command, shlex.split(line), catch_exceptions=False, **options)

    @property
    def record(self):
        """The record of `up` while the nodes were running, or None."""
        return next((record for record in self.records if record.process == self.process), None)

    def _serve(self, resolved, services, ready_file, stop_with_stdin):
        self.resolved, self.services = resolved, services
        self._run()
        return EXIT_CODE

    def _run(self):
        self.while_running()
        self.records = read_all_records()


def _server(temp_dir, url):
    server = MagicMock(url=url, temp_dir=str(temp_dir), user_info="", credentials_file="")
    server.__enter__.return_value = server
    return server
