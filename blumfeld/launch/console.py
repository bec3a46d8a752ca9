"""The web console child process of `blumfeld up`, which is restarted if it exits and stops with its parent.

The parent owns the listening socket, so the address stays the same and browser connections queue during a restart.
"""

from __future__ import annotations

import logging
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
from collections.abc import Mapping, Sequence
from ipaddress import ip_address
from typing import TYPE_CHECKING, Final

from blumfeld.concurrency.backoff import Backoff
from blumfeld.env.platform import system
from blumfeld.launch.process import with_package_path
from blumfeld.node.errors import StartError, explain_bind_error
from blumfeld.node.private_files import write_privately

if TYPE_CHECKING:
    from blumfeld.node.ready_file import Ready

_log = logging.getLogger("blumfeld")

HOST: Final = "127.0.0.1"
PORT: Final = 9080
PASSWORD: Final = "BLUMFELD_CONSOLE_PASSWORD"  # noqa: S105  a variable name, not a secret
_OTHER_CLUSTER_VARIABLES: Final = (
    "KAFKA_BOOTSTRAP_SERVERS",
    "BLUMFELD_BOOTSTRAP",
    "BLUMFELD_COMMAND_CONFIG",
    "BLUMFELD_TOKEN",
)
"""Environment variables that could point the console at another cluster. They are not passed on."""
RESTART_BACKOFF_S, MAX_RESTART_BACKOFF_S = 1.0, 30.0
"""The initial and maximum backoff before the console is restarted. The backoff doubles each time."""
STOP_TIMEOUT_S: Final = 5.0


def is_loopback(host: str) -> bool:
    """Return whether `host` is a loopback address or `localhost`."""
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def open_socket(host: str, port: int | None, *, name: str = "console", default_port: int = PORT) -> socket.socket:
    """Return a listening socket for the server called `name`. Raises StartError.

    If `port` is None, use `default_port`, or a free port if that is taken.
    """
    try:
        family = socket.getaddrinfo(host, port or 0, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)[0][0]
    except OSError as error:
        raise StartError(f"Cannot start the {name} on {host}: {error.strerror or error}") from error
    for candidate in (default_port, 0) if port is None else (port,):
        opened = socket.socket(family, socket.SOCK_STREAM)
        system.allow_rebinding(opened)
        try:
            opened.bind((host, candidate))
            opened.listen(64)
        except OSError as error:
            opened.close()
            if port is not None or candidate == 0:
                reason = explain_bind_error(host, candidate, error).replace(" or `listeners`", "")
                reason = reason.replace("`listeners`", "--host")
                raise StartError(f"Cannot start the {name}: {reason}") from error
        else:
            return opened
    raise AssertionError("unreachable: the last iteration returns or raises")


def url_of(server_socket: socket.socket) -> str:
    """Return the browser URL of a listening socket."""
    host, port = server_socket.getsockname()[:2]
    if host in ("0.0.0.0", "::"):  # noqa: S104  compared, not bound
        host = HOST
    return f"http://{f'[{host}]' if ':' in host else host}:{port}"


class ConsoleProcess:
    """The console process of one `up` command. The constructor binds the port and raises StartError on failure.

    Args:
        address: `[HOST:]PORT`, or empty for the default address.
        has_authentication: Whether the cluster requires authentication. If so, the console needs a password, because
            its users act with its credentials.
    """

    def __init__(self, address: str = "", *, has_authentication: bool = False) -> None:
        host, _, port = address.rpartition(":")
        host = host.strip("[]") or HOST
        if address and not (port.isascii() and port.isdecimal() and int(port) < 65536):
            raise StartError(f"--console {address}: expected a port, or HOST:PORT")
        self._password = os.environ.pop(PASSWORD, "")  # do not pass the password on to broker processes
        if not self._password and (has_authentication or not is_loopback(host)):
            reason = (
                "the cluster requires authentication"
                if has_authentication
                else f"{host} is reachable from other machines"
            )
            raise StartError(f"--console needs a password because {reason}. Set ${PASSWORD}.")
        self._socket = open_socket(host, int(port) if port else None)
        self.url = url_of(self._socket)
        self.properties: Mapping[str, str] = {}
        """The client properties with which the console connects to the cluster."""
        self._temp_dir = tempfile.mkdtemp(prefix="blumfeld-")
        self._stopping = threading.Event()
        self._child: subprocess.Popen[bytes] | None = None
        self._supervisor: threading.Thread | None = None

    def __enter__(self) -> ConsoleProcess:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def start(self, ready: Ready, ready_files: Sequence[str] = ()) -> None:
        """Start the console for a running cluster. `ready_files` are the nodes' own ready files, if they write any."""
        files = list(ready_files)
        if not files:
            files = [os.path.join(self._temp_dir, "ready.json")]
            ready.write(files[0])
        options = [word for file in files for word in ("--ready-file", file)]
        if self.properties:
            path = os.path.join(self._temp_dir, "client.properties")
            write_privately(
                path, "".join(f"{name}={_escape_property(value)}\n" for name, value in self.properties.items())
            )
            options += ["--command-config", path]
        command = [sys.executable, "-P", "-m", "blumfeld", "console", *options]
        self._supervisor = threading.Thread(target=self._supervise, args=(command,), name="console", daemon=True)
        self._supervisor.start()

    def _supervise(self, command: Sequence[str]) -> None:
        """Run the console process, and restart it with exponential backoff until `stop` is called."""
        backoff = Backoff(RESTART_BACKOFF_S, MAX_RESTART_BACKOFF_S)
        descriptor = self._socket.fileno()
        environment = {
            name: value for name, value in with_package_path(os.environ).items() if name not in _OTHER_CLUSTER_VARIABLES
        }
        environment[PASSWORD] = self._password
        while not self._stopping.is_set():
            delay_s = backoff.next_delay_s()
            try:
                self._child = subprocess.Popen(  # noqa: S603  runs Blumfeld itself
                    [*command, "--socket", str(descriptor), "--stop-with-stdin"],
                    stdin=subprocess.PIPE,
                    stdout=subprocess.DEVNULL,
                    **system.python_child(environment, self._socket),
                )
            except OSError as error:
                _log.warning("Cannot start the console: %s", error)
            else:
                system.send_socket(self._child, self._socket)
                if self._stopping.is_set():  # `stop` was called while the child was starting
                    self._request_exit()
                code = self._child.wait()
                if not self._stopping.is_set():
                    _log.warning("The console exited with code %s. Restarting it in %.0f s", code, delay_s)
            self._stopping.wait(delay_s)

    def _request_exit(self) -> None:
        """Ask the console process to exit by closing its standard input."""
        if self._child is not None and self._child.stdin is not None:
            self._child.stdin.close()

    def stop(self) -> None:
        """Stop the console process and close its socket."""
        self._stopping.set()
        self._request_exit()
        if self._supervisor is not None:
            self._supervisor.join(STOP_TIMEOUT_S)
            if self._supervisor.is_alive() and self._child is not None:
                self._child.kill()
                self._supervisor.join()
        self._socket.close()
        shutil.rmtree(self._temp_dir, ignore_errors=True)


def _escape_property(value: str) -> str:
    """Escape a value for a Java properties file."""
    return value.replace("\\", "\\\\").replace("\n", "\\n")
