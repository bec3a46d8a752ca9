"""The broker that `run` and `crash-test` start for the user's command."""

from __future__ import annotations

import os
import time
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from typing import TYPE_CHECKING, Final

import click

if TYPE_CHECKING:
    from blumfeld.launch.processes.broker import BrokerProcess
    from blumfeld.node.ready_file import Ready

START_TIMEOUT_S: Final = 90.0
SEED_WARNING: Final = "Warning: The seed "
_INPUT_WARNINGS: Final = (
    " Seed topic",
    "Warning: --",
    "Warning: ACL rule ",
    SEED_WARNING,
    " cannot also accept connections on ",
)
_VARIABLE_WARNING: Final = "Warning: The test brokers "
_CONTROL_PORT_VARIABLE: Final = "KAFKA_BLUMFELD_CONTROL_PORT"


class UpProcess:
    """The `blumfeld up` child process.

    If the process runs a single broker, the user's command can restart it through the HTTP API at
    `$BLUMFELD_CLUSTER_CONTROL`.
    """

    is_paused = False

    def __init__(
        self,
        options: Sequence[str],
        temp_dir: str,
        *,
        has_free_port: bool,
        needs_control_port: bool,
        is_one_of_many: bool = False,
    ) -> None:
        self._options = ["--shared-variables", *options]
        self._scratch = temp_dir if is_one_of_many else None  # the fork server pays off from the second broker on
        self._log_file = os.path.join(temp_dir, "log")
        self._has_free_port = has_free_port
        self._environment = {_CONTROL_PORT_VARIABLE: "0", **os.environ} if needs_control_port else None
        self.ready_file = os.path.join(temp_dir, "ready.json")
        self.id = -1
        self.is_stopped_on_request = False
        self.process = self._create_process()

    def _create_process(self) -> BrokerProcess:
        from blumfeld.launch.processes.broker import BrokerProcess

        return BrokerProcess(
            ["up", *self._options], ready_file=self.ready_file, log_file=self._log_file, scratch=self._scratch
        )

    def start(self) -> None:
        self.process.wait(0.0)  # release the resources of the previous process
        self.process = self._create_process()
        self.process.start(self._environment)
        self.is_stopped_on_request = False

    def wait_ready(self) -> Ready:
        from blumfeld.launch.slow_start import report_progress

        with report_progress(self._seed_progress, time.monotonic()):
            ready = self.process.wait_ready(START_TIMEOUT_S, extended_by=[self.process])
        node = (*ready.brokers, *ready.controllers)[0]
        self.id = node.id
        if self._has_free_port:  # clients expect a restarted broker at the same address
            self._options, self._has_free_port = [*self._options, "--port", str(node.port)], False
        return ready

    def _seed_progress(self) -> str | None:
        """Return the progress with the seed, if that is the last line of the child's log."""
        from blumfeld.node.ready_file import PROGRESS_MARKER

        line = self.process.tail(1)
        return line.partition(": ")[2] if line.startswith(PROGRESS_MARKER) and " the seed" in line else None

    def stop(self) -> int:
        self.is_stopped_on_request = True
        return self.process.stop()

    def kill(self) -> None:
        self.is_stopped_on_request = True
        self.process.kill()


def open_control_port(broker: UpProcess, ready: Ready, cleanup: ExitStack) -> str:
    """Start the HTTP server behind `$BLUMFELD_CLUSTER_CONTROL` for a single broker, and return its URL.

    This server relies on the broker's own control port (`blumfeld.control.port`). Return an empty string if that port
    is disabled.
    """
    if not ready.control:
        return ""
    from blumfeld.launch.cluster_control.port import ClusterPort

    restart_problem = (
        "cannot stop or restart a single broker with TLS, authentication or a console. The same applies with a "
        "schema registry. In a one-broker cluster, the broker's process also manages the generated client config "
        "files, the console and the registry. Use --brokers 3 to run the brokers in separate processes."
    )
    is_restartable = not (ready.clients or ready.console or ready.registry)
    port = ClusterPort([broker], ready.control.values(), None if is_restartable else restart_problem)
    cleanup.callback(port.shut_down)
    return port.url


def show_seed_warnings(log_file: str) -> None:
    """Print warnings about the seed, ineffective options and a busy port, which matter even if the command succeeds."""
    from blumfeld.launch.processes.broker_warnings import find_warnings

    with suppress(OSError), open(log_file, encoding="utf-8", errors="replace") as log:
        for warning in find_warnings(line for line in log if any(mark in line for mark in _INPUT_WARNINGS)):
            click.echo(warning, err=True)


def show_variable_warnings(log_file: str, shown: set[str]) -> None:
    """Print which variables the broker applies and ignores, except for the lines in `shown`."""
    show_new_lines(log_file, _VARIABLE_WARNING, shown)


def show_new_lines(log_file: str, prefix: str, shown: set[str]) -> None:
    """Print the lines of a log that start with `prefix`. Skip the lines in `shown`, and add the others to it."""
    with suppress(OSError), open(log_file, encoding="utf-8", errors="replace") as log:
        for line in log:
            if line.startswith(prefix) and line not in shown:
                shown.add(line)
                click.echo(line, nl=False, err=True)
