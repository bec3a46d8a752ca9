"""The `disk/full` and `disk/fail` endpoints, which inject faults into a broker's log directories."""

from __future__ import annotations

import asyncio
import errno
from typing import TYPE_CHECKING, Final

from blumfeld.control.endpoints.cluster_faults import ClusterFaults, FaultDescription
from blumfeld.control.node import BadRequest
from blumfeld.storage.directories.memory_bound import MemoryBound

if TYPE_CHECKING:
    from blumfeld.control.node import Node

_FAIL_DELAY_S: Final = 0.05
"""The delay before the directories fail, which lets the response go out before the broker stops."""


class _FullDisk(MemoryBound):
    """A storage limit that rejects all producer writes but allows the coordinators' writes."""

    def __init__(self) -> None:
        super().__init__(0, lambda: 0)

    def rejects(self, size: int, *, reserve: bool = False) -> bool:
        del size
        return not reserve

    @property
    def error_message(self) -> str:
        return "the disk is full (injected fault)"


class _DiskSpace:
    """A simulated full-disk condition on a node, which lasts while any disk-full fault is active."""

    def __init__(self, node: Node) -> None:
        self._original_bounds = [(directory, directory.memory) for directory in node.logs.directories]
        self._fault_count = 0

    def fill(self) -> None:
        self._fault_count += 1
        full_disk = _FullDisk()
        for directory, _ in self._original_bounds:
            directory.memory = full_disk

    def free(self) -> None:
        self._fault_count -= 1
        if not self._fault_count:
            for directory, bound in self._original_bounds:
                directory.memory = bound


def full(node: Node) -> FaultDescription:
    """Simulate a full disk: reject produce requests with KAFKA_STORAGE_ERROR until the fault is removed."""
    _require_broker(node)
    space = node.component(_DiskSpace)
    space.fill()
    return node.component(ClusterFaults).add({"trouble": "full disk"}, space.free)


def fail(node: Node) -> list[str]:
    """Simulate a write failure in all log directories, which stops the broker. A restart clears the fault."""
    _require_broker(node)
    directories = node.logs.directories

    def fail_directories() -> None:
        for directory in directories:
            directory.fail(OSError(errno.EIO, "Input/output error"), "simulating a disk failure for a test")

    asyncio.get_running_loop().call_later(_FAIL_DELAY_S, fail_directories)
    return [directory.path for directory in directories]


def _require_broker(node: Node) -> None:
    if not node.listeners:
        raise BadRequest(f"node {node.member.node_id} is a controller-only node and stores no partitions")
