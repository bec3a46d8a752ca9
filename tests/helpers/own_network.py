"""Runs commands in a new network namespace, where every loopback port is free.

If network namespaces are unavailable, the commands run in the current one, and `fixed_ports` makes them take turns.
"""

from __future__ import annotations

import functools
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager

UNSHARE = ("unshare", "--user", "--map-root-user", "--net")


def in_network_namespace(*command: str) -> list[str]:
    """Return a command line that runs `command` in a new network namespace, if possible."""
    return (
        [*UNSHARE, sys.executable, "-m", "tests.helpers.own_network", *command]
        if has_network_namespaces()
        else [*command]
    )


@contextmanager
def fixed_ports() -> Iterator[None]:
    """Wrap a command that listens on fixed ports. Without namespaces, wait until no other test runs such a command."""
    with open(__file__) as lock:
        if not has_network_namespaces():
            import fcntl

            fcntl.flock(lock, fcntl.LOCK_EX)
        yield


@functools.cache
def has_network_namespaces() -> bool:
    """Return whether the current user can create network namespaces."""
    if shutil.which(UNSHARE[0]) is None:
        return False
    return subprocess.run([*UNSHARE, "true"], capture_output=True, timeout=30).returncode == 0


def _bring_loopback_up() -> None:
    import fcntl
    import socket
    import struct

    set_flags, is_up = 0x8914, 0x1
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as any_socket:
        fcntl.ioctl(any_socket, set_flags, struct.pack("16sh14x", b"lo", is_up))


if __name__ == "__main__":
    _bring_loopback_up()
    os.execvp(sys.argv[1], sys.argv[1:])
