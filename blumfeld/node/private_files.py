"""Atomic writes of files that may contain passwords and are readable only by their owner."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from blumfeld.env.platform import system


@contextmanager
def naming_errors(path: str) -> Iterator[None]:
    """Set `path` as the file name of any OSError that is raised in the `with` block without one.

    For example, a write to a full disk raises an OSError without a file name.
    """
    try:
        yield
    except OSError as error:
        error.filename = error.filename or path
        raise


def write_privately(path: str, text: str, *, sync: bool = False) -> None:
    """Atomically replace a file, with mode 0600. With `sync`, the contents are durable on return. Raises OSError."""
    partial = f"{path}.part"
    with suppress(FileNotFoundError):
        os.remove(partial)  # a leftover file may have wider permissions
    descriptor = os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    with naming_errors(path), os.fdopen(descriptor, "w", encoding="utf-8") as file:
        file.write(text if text.endswith("\n") else f"{text}\n")
        if sync:
            file.flush()
            os.fsync(file.fileno())
    system.replace(partial, path)
