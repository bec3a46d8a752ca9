"""Simulates several hosts and a network on one machine, using namespaces.

Each host is a network namespace with its own host name, `/etc/hosts` and resolver settings, attached to a bridge. One
idle process keeps the namespaces alive, so nothing is left behind however the test ends. No privileges are needed if
the kernel allows user namespaces.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

import pytest

TIMEOUT_S = 60.0
NETWORK = "10.9.0"
NAME_SERVER = f"{NETWORK}.53"

_SWITCH = f"""
mount -t tmpfs none /run
ip link set lo up
ip link add switch type bridge
ip addr add {NAME_SERVER}/24 dev switch
ip link set switch up
"""
_HOST = """
ip netns add {name}
ip link add to-{number} type veth peer name eth0 netns {name}
ip link set to-{number} master switch up
ip -n {name} link set lo up
ip -n {name} addr add {address}/24 dev eth0
ip -n {name} link set eth0 up
"""
_ENTER = """
hostname "$1"
mount --bind "$2/hosts" /etc/hosts
mount --bind "$2/resolv.conf" /etc/resolv.conf
mount --bind "$2/nsswitch.conf" /etc/nsswitch.conf
shift 2
exec "$@"
"""
_SILENT_NAME_SERVER = f"""
import socket, sys
server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
server.bind(("{NAME_SERVER}", 53))
print("ready", flush=True)
sys.stdin.read()
"""


class Hosts:
    """A context manager that creates the hosts. Use `command` or `run` to execute a program on one of them.

    Args:
        files: A directory for the hosts' /etc files.
        known: For each host, the other names in its /etc/hosts; all hosts by default. Any other name goes to a DNS
            server that never responds.
    """

    def __init__(self, files: Path, *names: str, known: Mapping[str, Sequence[str]] | None = None) -> None:
        self.addresses = {name: f"{NETWORK}.{number}" for number, name in enumerate(names, 1)}
        self._files = files
        self._known = known or {}
        self._holder: subprocess.Popen[bytes] | None = None
        self._name_server: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> Hosts:
        for tool in ("ip", "unshare", "nsenter"):
            if shutil.which(tool) is None:
                pytest.skip(f"needs {tool} (iproute2, util-linux) to create network namespaces")
        script = _SWITCH
        for number, (name, address) in enumerate(self.addresses.items(), 1):
            script += _HOST.format(name=name, number=number, address=address)
            self._write_files(name)
        self._holder = subprocess.Popen(
            [
                "unshare",
                "--user",
                "--map-root-user",
                "--mount",
                "--net",
                "sh",
                "-ec",
                f"{script}\necho ready\nexec cat",
            ],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            start_new_session=True,
        )
        assert self._holder.stdout is not None
        if self._holder.stdout.readline() != b"ready\n":
            _, output = self._holder.communicate(timeout=TIMEOUT_S)
            pytest.skip(f"cannot create a network namespace: {output.decode().strip()}")
        try:
            self._start_name_server()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        for process in (self._name_server, self._holder):
            if process is not None:
                process.communicate(timeout=TIMEOUT_S)

    def command(self, name: str, command: Sequence[str]) -> list[str]:
        """Wrap `command` so that it runs on the named host, keeping the same process ID."""
        files = str(self._files / name)
        entering = ["ip", "netns", "exec", name, "unshare", "--uts", "--mount", "sh", "-ec", _ENTER, "sh", name, files]
        return self._enter([*entering, *command])

    def run(self, name: str, *command: str) -> str:
        """Run `command` on the named host, assert that it succeeds, and return its output."""
        done = subprocess.run(
            self.command(name, command), capture_output=True, text=True, timeout=TIMEOUT_S, check=False
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def disconnect(self, name: str) -> None:
        """Take the host's link down, so that its packets are dropped silently."""
        self._link(name, "down")

    def reconnect(self, name: str) -> None:
        """Bring the host's link up again."""
        self._link(name, "up")

    def _link(self, name: str, state: str) -> None:
        link = f"to-{list(self.addresses).index(name) + 1}"
        subprocess.run(self._enter(["ip", "link", "set", link, state]), check=True, timeout=TIMEOUT_S)

    def _enter(self, command: Sequence[str]) -> list[str]:
        assert self._holder is not None
        enter = ["nsenter", "--preserve-credentials", "--user", "--mount", "--net", f"--target={self._holder.pid}"]
        return [*enter, "--", *command]

    def _write_files(self, name: str) -> None:
        home = self._files / name
        home.mkdir(parents=True)
        known = {name, *self._known.get(name, self.addresses)}
        lines = ["127.0.0.1 localhost", *(f"{self.addresses[other]} {other}" for other in sorted(known))]
        (home / "hosts").write_text("\n".join([*lines, ""]))
        (home / "resolv.conf").write_text(f"nameserver {NAME_SERVER}\noptions timeout:30 attempts:3\n")
        (home / "nsswitch.conf").write_text("hosts: files dns\n")

    def _start_name_server(self) -> None:
        self._name_server = subprocess.Popen(
            self._enter([sys.executable, "-c", _SILENT_NAME_SERVER]), stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )
        assert self._name_server.stdout is not None
        assert self._name_server.stdout.readline() == b"ready\n"
