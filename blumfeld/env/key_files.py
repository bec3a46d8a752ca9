"""Read key and certificate files, detect changes to them, and expose key data to libraries that need a path.

These files are always read from the real file system, even if the broker keeps its logs in memory.

Invariant: a temporary key file is readable only by the current user and is removed when its context exits.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import TypeAlias

from blumfeld.env.platform import system

MAX_KEY_FILE_BYTES = 16 << 20
"""The size limit for a key file. It exceeds any real key store and stops reads from endless device files."""

FileFingerprint: TypeAlias = tuple[int, int, int]


def read_key_file(path: str) -> bytes:
    """Return the contents of a key file. Raise OSError if it is unreadable or too large."""
    with open(path, "rb") as file:
        data = file.read(MAX_KEY_FILE_BYTES + 1)
    if len(data) > MAX_KEY_FILE_BYTES:
        raise OSError(f"{path}: the file is larger than {MAX_KEY_FILE_BYTES >> 20} MiB, so it cannot be a key store")
    return data


def file_url_path(url: str) -> str | None:
    """Return the path of a `file:` URL, or None for any other URL. On Windows, `file:///C:/a` is `C:/a`."""
    if not url.lower().startswith("file:"):
        return None
    from urllib.parse import unquote

    path = unquote(url[len("file:") :].removeprefix("//localhost").removeprefix("//"))
    return path[1:] if system.HAS_DRIVES and re.match("/[A-Za-z]:", path) else path


def file_fingerprint(path: str) -> FileFingerprint | None:
    """Return a file's fingerprint, or None if the file is missing.

    The fingerprint changes when the file is written or replaced.
    """
    try:
        stat = os.stat(path)
    except OSError:
        return None
    return (stat.st_mtime_ns, stat.st_size, stat.st_ino)


def _memory_file() -> int | None:
    """Create an anonymous in-memory file and return its descriptor, or None if that is unsupported."""
    create = getattr(os, "memfd_create", None)
    if create is not None and os.path.isdir("/proc/self/fd"):
        with suppress(OSError):
            return int(create("keys"))
    return None


@contextmanager
def temporary_key_file(data: bytes) -> Iterator[str]:
    """Write `data` to a temporary file, yield its path, and remove the file afterwards.

    The file is kept in memory if the platform supports that. Otherwise it is created on disk, where only the current
    user can read it.
    """
    descriptor = _memory_file()
    if descriptor is not None:
        try:
            os.write(descriptor, data)
            yield f"/proc/self/fd/{descriptor}"
        finally:
            os.close(descriptor)
        return
    from tempfile import mkstemp

    descriptor, path = mkstemp()
    try:
        with os.fdopen(descriptor, "wb") as file:
            file.write(data)
        yield path
    finally:
        with suppress(OSError):
            os.remove(path)
