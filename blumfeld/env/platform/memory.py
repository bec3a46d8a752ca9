"""Reads how much more memory this process may use under its rlimits and its cgroup.

The rlimits on the address space and on the data segment count every byte that is mapped, even if it is never used. No
other rlimit restricts anonymous memory. A cgroup counts resident pages, of all its processes together. Its page cache
is ignored here, because the kernel reclaims it. So is `memory.high`, above which the kernel only slows processes down.
A file that is missing or malformed means that there is no such limit.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import suppress
from typing import Final, NamedTuple

_CGROUP_LIMITS: Final = ("memory.max", "memory.limit_in_bytes")
_UNLIMITED_BYTES: Final = 1 << 60
"""The size from which a limit counts as absent. cgroup v1 has no other way to state that."""


class Room(NamedTuple):
    """The bytes that this process may still allocate under one limit, and that limit's name for messages."""

    size_bytes: int
    limit: str


def rlimit_rooms(root: str = "") -> Iterator[Room]:
    """Yield the room under each rlimit that is set. `root` is the directory that contains `proc`."""
    if sys.platform == "win32":
        yield from ()
    else:
        import resource

        for name, usage in (("RLIMIT_AS", "VmSize:"), ("RLIMIT_DATA", "VmData:")):
            limit = resource.getrlimit(getattr(resource, name))[0]
            if 0 <= limit < _UNLIMITED_BYTES:
                yield Room(limit - _own_bytes(root, usage), f"{name} of {limit >> 20} MiB")


def cgroup_rooms(sharers: int, root: str = "") -> Iterator[Room]:
    """Yield this process's room in each of its cgroups that has a memory limit, which `sharers` processes divide.

    `root` is the directory that contains `proc` and `sys`.
    """
    for directory in _cgroup_directories(root):
        limits = [int(text) for name in _CGROUP_LIMITS if (text := _read(f"{directory}/{name}").strip()).isdecimal()]
        counters = _counters(f"{directory}/memory.stat")
        limit = min(_UNLIMITED_BYTES, counters.get("hierarchical_memory_limit", _UNLIMITED_BYTES), *limits)
        if limit < _UNLIMITED_BYTES:
            names = ("anon", "shmem") if "anon" in counters else ("total_rss", "total_shmem")
            unused = limit - sum(counters.get(name, 0) for name in names)
            unused_share = limit // sharers - _own_bytes(root, "RssAnon:")
            shared = f" for {sharers} brokers" if sharers > 1 else ""
            yield Room(min(unused, unused_share), f"cgroup limit of {limit >> 20} MiB{shared}")


def _cgroup_directories(root: str) -> Iterator[str]:
    """Yield the directories of the process's cgroup and its ancestors, for cgroup v2 and v1's memory controller.

    Some of them do not exist in a container, which has its own cgroup mounted as the top directory.
    """
    for line in _read(f"{root}/proc/self/cgroup").splitlines():
        controllers, _, path = line.partition(":")[2].partition(":")
        if not controllers or "memory" in controllers.split(","):
            names = path.rstrip("/").split("/")
            for depth in range(len(names), 0, -1):
                yield f"{root}/sys/fs/cgroup/{controllers}{'/'.join(names[:depth])}"


def _own_bytes(root: str, name: str) -> int:
    return _counters(f"{root}/proc/self/status").get(name, 0) << 10


def _counters(path: str) -> dict[str, int]:
    rows = map(str.split, _read(path).splitlines())
    return {row[0]: int(row[1]) for row in rows if len(row) > 1 and row[1].isdecimal()}


def _read(path: str) -> str:
    with suppress(OSError), open(path, encoding="utf-8", errors="surrogateescape") as file:
        return file.read()
    return ""
