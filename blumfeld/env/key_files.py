"""Files with keys and certificates: read, seen to change, and lent to libraries that take only paths.

Owns no content. Unlike logs, such files are the machine's wherever the data are, also where a broker keeps its data in
memory.

Invariant: what is lent can be read by this user alone, and is gone when it is given back.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import TypeAlias

LARGEST_BYTES = 16 << 20
"""More than any store of keys; a device that never ends is none."""

Stamp: TypeAlias = tuple[int, int, int]


def read_key_file(path: str) -> bytes:
    """The content. Raises OSError."""
    with open(path, "rb") as file:
        data = file.read(LARGEST_BYTES + 1)
    if len(data) > LARGEST_BYTES:
        raise OSError(f"{path}: more than {LARGEST_BYTES >> 20} MiB, which no store of keys has")
    return data


def path_of(url: str) -> str | None:
    """The path that a file: address names; None where it is another address."""
    if not url.lower().startswith("file:"):
        return None
    from urllib.parse import unquote

    return unquote(url[len("file:") :].removeprefix("//localhost").removeprefix("//"))


def stamp_of(path: str) -> Stamp | None:
    """What is another once a file was written or replaced; None where there is none."""
    try:
        found = os.stat(path)
    except OSError:
        return None
    return (found.st_mtime_ns, found.st_size, found.st_ino)


def _memory_file() -> int | None:
    """Create a file in memory that has a path. Return None if this Python build or kernel has no such files."""
    create = getattr(os, "memfd_create", None)
    if create is not None and os.path.isdir("/proc/self/fd"):
        with suppress(OSError):
            return int(create("keys"))
    return None


@contextmanager
def lent(data: bytes) -> Iterator[str]:
    """A path at which `data` can be read meanwhile: in memory where systems have such files, else a private one."""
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
