"""Atomic writes, and files and directories that may contain passwords and are readable only by their owner."""

from __future__ import annotations

import os
import sys
from contextlib import suppress
from pathlib import Path

from blumfeld.env.platform import system


def write_atomically(path: str, text: str, *, mode: int | None = None, sync: bool = False) -> None:
    """Replace a file, so that a reader sees either the old or the new contents. Raises OSError.

    With `mode`, the file never has wider permissions than those. With `sync`, the contents are durable on return.
    """
    partial = f"{path}.part"
    target: str | int = partial
    if mode is not None:
        with suppress(FileNotFoundError):
            os.remove(partial)  # a leftover file may have wider permissions
        target = os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
    try:
        with open(target, "w", encoding="utf-8") as file:
            file.write(text)
            if sync:
                file.flush()
                os.fsync(file.fileno())
    except OSError as error:
        error.filename = error.filename or path  # a write to a full disk does not name its file
        raise
    system.replace(partial, path)


def write_privately(path: str, text: str, *, sync: bool = False) -> None:
    """Atomically replace a file, with mode 0600. With `sync`, the contents are durable on return. Raises OSError."""
    write_atomically(path, text if text.endswith("\n") else f"{text}\n", mode=0o600, sync=sync)


def runtime_directory() -> Path:
    """Return the current user's private runtime directory, creating it if needed. Raises OSError."""
    import tempfile  # It imports `random`, which a broker's start does not need.

    base = os.environ.get("XDG_RUNTIME_DIR")
    user = getattr(os, "getuid", lambda: 0)()
    return private_directory(Path(base if base and os.path.isdir(base) else tempfile.gettempdir(), f"blumfeld-{user}"))


def temporary_directory() -> str:
    """Create a private directory among the system's temporary files. Raises OSError."""
    import tempfile

    return tempfile.mkdtemp(prefix="blumfeld-")


def private_directory(path: Path) -> Path:
    """Create the directory `path` if needed, and return it. Raises OSError, also if another user can access it."""
    path.mkdir(mode=0o700, exist_ok=True)
    found = path.lstat()
    is_shared = sys.platform != "win32" and (found.st_uid != os.getuid() or found.st_mode & 0o077)
    if path.is_symlink() or is_shared:
        raise PermissionError(13, "The directory must be owned by the current user and have mode 0700", str(path))
    return path
