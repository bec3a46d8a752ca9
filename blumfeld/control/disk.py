"""The `disk/full` and `disk/fail` endpoints, which inject faults into a broker's log directories."""

from __future__ import annotations

import asyncio
import errno
from typing import TYPE_CHECKING, Final

from blumfeld.control.node import Refused
from blumfeld.control.troubles import Described, Troubles
from blumfeld.storage.directories.memory_bound import MemoryBound

if TYPE_CHECKING:
    from blumfeld.control.node import Node

_ANSWER_S: Final = 0.05
"""The delay before the directories fail, which lets the response go out before the broker stops."""


class _Full(MemoryBound):
    """A storage limit that rejects all producer writes but allows the coordinators' writes."""

    def __init__(self) -> None:
        super().__init__(0, lambda: 0)

    def refuses(self, size: int, *, reserve: bool = False) -> bool:
        del size
        return not reserve

    @property
    def why(self) -> str:
        return "the disk is full (injected fault)"


class _Room:
    """Keeps a node's log directories full while at least one disk-full fault is active."""

    def __init__(self, node: Node) -> None:
        self._before = [(directory, directory.memory) for directory in node.logs.directories]
        self._wanted_full = 0

    def fill(self) -> None:
        self._wanted_full += 1
        no_room = _Full()
        for directory, _ in self._before:
            directory.memory = no_room

    def free(self) -> None:
        self._wanted_full -= 1
        if not self._wanted_full:
            for directory, bound in self._before:
                directory.memory = bound


def full(node: Node) -> Described:
    """Simulate a full disk: reject produce requests with KAFKA_STORAGE_ERROR until the fault is removed."""
    _check(node)
    room = node.part(_Room)
    room.fill()
    return node.part(Troubles).begin({"trouble": "full disk"}, room.free)


def fail(node: Node) -> list[str]:
    """Simulate a write failure in all log directories, which stops the broker. A restart clears the fault."""
    _check(node)
    directories = node.logs.directories

    def write() -> None:
        for directory in directories:
            directory.fail(OSError(errno.EIO, "Input/output error"), "simulating a disk failure for a test")

    asyncio.get_running_loop().call_later(_ANSWER_S, write)
    return [directory.path for directory in directories]


def _check(node: Node) -> None:
    if not node.listeners:
        raise Refused(f"node {node.member.node_id} is a controller-only node and stores no partitions")
