"""A supervised child process that serves HTTP for a cluster.

The child is restarted if it exits, and it stops with its parent. The parent owns the listening socket, so the address
stays the same and connections queue during a restart.
"""

from __future__ import annotations

import logging
import os
import shutil
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Mapping, Sequence
from typing import IO, Final, Self

from blumfeld.concurrency.backoff import Backoff
from blumfeld.config.properties import escape
from blumfeld.env.debuggers import hide_from_debuggers
from blumfeld.env.platform import system
from blumfeld.launch.processes.broker import with_package_path
from blumfeld.node.errors import StartError
from blumfeld.node.private_files import write_privately

_log = logging.getLogger("blumfeld")

_OTHER_CLUSTER_VARIABLES: Final = (
    "KAFKA_BOOTSTRAP_SERVERS",
    "BLUMFELD_BOOTSTRAP",
    "BLUMFELD_COMMAND_CONFIG",
    "BLUMFELD_TOKEN",
)
"""Environment variables that could point the child at another cluster. They are not passed on."""
RESTART_BACKOFF_S, MAX_RESTART_BACKOFF_S = 1.0, 30.0
"""The initial and maximum backoff before the child is restarted. The backoff doubles each time."""
STOP_TIMEOUT_S: Final = 5.0


def parse_address(option: str, address: str) -> tuple[str, int | None]:
    """Split an option's `[[HOST:]PORT]` into a host, which may be empty, and a port. Raises StartError."""
    host, _, port = address.rpartition(":")
    if address and not (port.isascii() and port.isdecimal() and len(port) < 6 and int(port) < 65536):
        raise StartError(f"{option} {address}: expected a port, or HOST:PORT")
    return host.strip("[]"), int(port) if port else None


class ServerProcess:
    """The base class for a supervised `blumfeld console` or `blumfeld registry` child process.

    Args:
        name: The subcommand.
        listening: The socket that the child serves. `stop` closes it.
        properties: The client properties with which the child connects to the cluster.
        make_temp_dir: Creates the directory for the child's files. `stop` removes it.
    """

    def __init__(
        self, name: str, listening: socket.socket, properties: Mapping[str, str], make_temp_dir: Callable[[], str]
    ) -> None:
        self._name = name
        self._socket = listening
        self._properties = properties
        self.temp_dir = make_temp_dir()
        self._stopping = threading.Event()
        self._child: subprocess.Popen[bytes] | None = None
        self._supervisor: threading.Thread | None = None
        self._is_restartable = True
        self._stderr: IO[bytes] | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def _launch(self, options: Sequence[str], environment: Mapping[str, str]) -> None:
        """Start the child without waiting for it."""
        command = [sys.executable, "-P", "-m", "blumfeld", self._name, *options]
        if self._properties:
            path = os.path.join(self.temp_dir, "client.properties")
            write_privately(path, "".join(f"{name}={escape(value)}\n" for name, value in self._properties.items()))
            command += ["--command-config", path]
        variables = {name: value for name, value in environment.items() if name not in _OTHER_CLUSTER_VARIABLES}
        self._supervisor = threading.Thread(
            target=self._supervise, args=(command, with_package_path(variables)), name=self._name, daemon=True
        )
        hide_from_debuggers(self._supervisor)
        self._supervisor.start()

    def _supervise(self, command: Sequence[str], environment: Mapping[str, str]) -> None:
        """Run the child, and restart it with exponential backoff until `stop` is called."""
        backoff = Backoff(RESTART_BACKOFF_S, MAX_RESTART_BACKOFF_S)
        descriptor = self._socket.fileno()
        while not self._stopping.is_set():
            delay_s = backoff.next_delay_s()
            try:
                self._child = subprocess.Popen(  # noqa: S603  runs Blumfeld itself
                    [*command, "--socket", str(descriptor), "--stop-with-stdin"],
                    stdin=subprocess.PIPE,
                    stdout=subprocess.DEVNULL,
                    stderr=self._stderr,
                    **system.python_child(environment, self._socket),
                )
            except OSError as error:
                _log.warning("Cannot start the %s: %s", self._name, error)
            else:
                system.send_socket(self._child, self._socket)
                if self._stopping.is_set():  # `stop` was called while the child was starting
                    self._request_exit()
                code = self._child.wait()
                self._request_exit()  # closes the pipe
                if self._is_restartable and not self._stopping.is_set():
                    _log.warning("The %s exited with code %s. Restarting it in %.0f s", self._name, code, delay_s)
            if not self._is_restartable:
                return
            self._stopping.wait(delay_s)

    def _request_exit(self) -> None:
        """Ask the child to exit by closing its standard input."""
        if self._child is not None and self._child.stdin is not None:
            self._child.stdin.close()

    def stop(self) -> None:
        """Stop the child and close its socket."""
        self._stopping.set()
        self._request_exit()
        if self._supervisor is not None:
            self._supervisor.join(STOP_TIMEOUT_S)
            if self._supervisor.is_alive() and self._child is not None:
                self._child.kill()
                self._supervisor.join()
        self._socket.close()
        if self._stderr is not None:
            self._stderr.close()
        shutil.rmtree(self.temp_dir, ignore_errors=True)
