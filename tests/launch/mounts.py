"""Provides private mounts for tests, such as small or read-only file systems.

The mounts exist in a mount namespace that an idle process keeps alive, so nothing is left behind however the test ends.
No privileges are needed if the kernel allows user namespaces.
"""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

import pytest

TIMEOUT_S = 30.0


class Mounts:
    """A context manager that creates a mount namespace. Use `command` to run a program in it."""

    def __init__(self, script: str) -> None:
        """Store `script`, the shell commands that set up the mounts."""
        self._script = script
        self._holder: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> Mounts:
        if shutil.which("unshare") is None or shutil.which("nsenter") is None:
            pytest.skip("needs unshare and nsenter (util-linux) to create a mount namespace")
        command = [
            "unshare",
            "--user",
            "--map-root-user",
            "--mount",
            "sh",
            "-ec",
            f"{self._script}\necho ready\nexec cat",
        ]
        self._holder = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, start_new_session=True
        )
        assert self._holder.stdout is not None
        if self._holder.stdout.readline() != b"ready\n":
            _, output = self._holder.communicate(timeout=TIMEOUT_S)
            pytest.skip(f"cannot mount in a user namespace: {output.decode().strip()}")
        return self

    def __exit__(self, *_: object) -> None:
        assert self._holder is not None
        self._holder.communicate(timeout=TIMEOUT_S)

    def command(self, command: Sequence[str]) -> list[str]:
        """Wrap `command` so that it runs in the mount namespace."""
        assert self._holder is not None
        enter = ["nsenter", "--preserve-credentials", "--user", "--mount", f"--target={self._holder.pid}"]
        return [*enter, "--", *command]

    def path(self, path: Path) -> Path:
        """Return a path through which this process can access `path` inside the namespace."""
        assert self._holder is not None
        return Path(f"/proc/{self._holder.pid}/root{path}")
