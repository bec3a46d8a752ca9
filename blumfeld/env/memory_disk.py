"""An in-memory disk for brokers that run without a data directory.

File contents are stored in chunks that are never moved or resized. A read within one chunk returns a view instead of a
copy, and the view stays valid after the file is truncated, removed or appended to. Thousands of files are cheap because
each chunk adds only a quarter to the file's capacity, and preallocated zeros use no memory.

Invariants:
- The unwritten bytes of a chunk are zero.
- If a truncation removes written bytes and ends inside a chunk, that chunk is replaced and never reused.
- The bytes written to all files never exceed `max_bytes`. An append past the limit raises ENOSPC and changes nothing.
"""

from __future__ import annotations

import errno
import os
import threading
from bisect import bisect_right
from collections.abc import Sequence
from typing import Any, Final

from blumfeld.env.clock import Clock, SystemClock
from blumfeld.env.disk import Buffer, File, write_file_atomically
from blumfeld.env.tree import Node, TreeDisk, os_error

_MIN_CHUNK_BYTES = 256
_MAX_CHUNK_BYTES = 16 << 20
_MMAP_THRESHOLD_BYTES = 256 << 10  # larger chunks are anonymous mmaps, whose pages are allocated on first write
_UNLIMITED = 1 << 62
_OUT_OF_MEMORY = "The process has run out of memory (lower blumfeld.memory.max.bytes, or use --data DIR)"


def _new_chunk(size: int) -> memoryview:
    if size < _MMAP_THRESHOLD_BYTES:
        return memoryview(bytearray(size))
    import mmap

    private = getattr(mmap, "MAP_PRIVATE", None)
    options: dict[str, Any] = {} if private is None else {"flags": private}
    try:
        return memoryview(mmap.mmap(-1, size, **options))
    except OSError as error:
        raise OSError(error.errno, _OUT_OF_MEMORY) from error


class MemoryNode(Node):
    """The contents of a file as a list of chunks. The bytes from `written` to `size` read as zeros."""

    __slots__ = ("capacity", "chunks", "linked", "starts", "views", "written")

    def __init__(self) -> None:
        super().__init__()
        self.starts: list[int] = []
        self.chunks: list[memoryview] = []
        self.views: list[memoryview] = []  # read-only views of the chunks, for readers
        self.capacity = 0
        self.written = 0
        self.linked = True

    def _add_chunk(self, size: int) -> None:
        chunk = _new_chunk(size)
        self.starts.append(self.capacity)
        self.chunks.append(chunk)
        self.views.append(chunk.toreadonly())
        self.capacity += size

    def write(self, position: int, data: Buffer) -> int:
        """Write `data` at `position` and return the end position. The caller has already reserved the space."""
        size = len(data)
        end = position + size
        while end > self.capacity:
            missing = end - self.capacity
            self._add_chunk(max(missing, min(max(self.capacity // 4, _MIN_CHUNK_BYTES), _MAX_CHUNK_BYTES)))
        index = bisect_right(self.starts, position) - 1
        at = position - self.starts[index]
        chunk = self.chunks[index]
        if at + size <= len(chunk):
            chunk[at : at + size] = data
        else:
            rest = memoryview(data)
            while rest:
                target = self.chunks[index][at : at + len(rest)]
                target[:] = rest[: len(target)]
                rest = rest[len(target) :]
                index, at = index + 1, 0
        self.written = max(self.written, end)
        self.size = max(self.size, end)
        return end

    def read(self, position: int, size: int) -> Buffer:
        """Return up to `size` bytes, as a view if they are within one chunk and as a copy otherwise."""
        end = min(position + size, self.size)
        if position >= end:
            return b""
        if position >= self.capacity:
            return bytes(end - position)
        index = bisect_right(self.starts, position) - 1
        at = position - self.starts[index]
        view = self.views[index]
        if at + end - position <= len(view):
            return view[at : at + end - position]
        parts: list[Buffer] = []
        while position < end and index < len(self.views):
            part = self.views[index][at : at + end - position]
            parts.append(part)
            position += len(part)
            index, at = index + 1, 0
        parts.append(bytes(end - position))
        return b"".join(parts)

    def truncate(self, size: int) -> None:
        """Truncate the file to `size` bytes. Views that readers already hold keep their contents."""
        if size < self.written:
            while self.starts and self.starts[-1] >= size:
                self.capacity = self.starts.pop()
                self.chunks.pop()
                self.views.pop()
            if self.starts and self.capacity > size:
                kept = self.views[-1][: size - self.starts[-1]]
                self.capacity = self.starts.pop()
                self.chunks.pop()
                self.views.pop()
                self._add_chunk(max(len(kept), _MIN_CHUNK_BYTES))
                self.chunks[-1][: len(kept)] = kept
            self.written = size
        self.size = size


class MemoryFile:
    """A handle to an in-memory file."""

    __slots__ = ("_disk", "_node", "path")

    def __init__(self, disk: MemoryDisk, node: MemoryNode, path: str) -> None:
        self.path = path
        self._disk = disk
        self._node = node

    @property
    def size(self) -> int:
        return self._node.size

    def size_at(self, path: str) -> int | None:
        return self._node.size if self._disk.is_at(self._node, path) else None

    def append(self, parts: Buffer | Sequence[Buffer]) -> int:
        node = self._node
        position = node.size
        if isinstance(parts, bytes | bytearray | memoryview):
            self._disk.charge(node, position + len(parts), self.path)
            if parts:
                node.write(position, parts)
            return position
        end = position
        self._disk.charge(node, position + sum(map(len, parts)), self.path)
        for part in parts:
            if part:
                end = node.write(end, part)
        return position

    def write_at(self, position: int, data: Buffer) -> None:
        if data:
            self._disk.charge(self._node, position + len(data), self.path)
            self._node.write(position, data)

    def read_at(self, position: int, size: int) -> Buffer:
        return self._node.read(position, size)

    def read_cached(self, position: int, size: int) -> Buffer | None:
        return self._node.read(position, size)

    def is_cached(self, position: int, size: int) -> bool:
        del position, size
        return True

    def send_to(self, socket: int, position: int, size: int) -> int:
        return os.write(socket, self._node.read(position, size))

    def truncate(self, size: int) -> None:
        if size < self._node.size:
            self._disk.refund(self._node, self._node.written - size)
            self._node.truncate(size)

    def preallocate(self, size: int) -> None:
        self._node.size = max(self._node.size, size)

    def sync(self) -> None:
        """Do nothing, because memory cannot be made durable."""

    def close(self) -> None:
        """Do nothing, because the handle holds no resources."""


class MemoryDisk(TreeDisk[MemoryNode]):
    """An in-memory file system.

    `max_bytes` limits the total bytes written to all files (None for no limit). `room_bytes` is a size that the disk
    reports without enforcing it, so that compaction leaves enough memory. `clock` provides modification times.
    """

    volatile: Final = True
    """A flag that marks this disk as in-memory. Its `sync` never blocks, so callers need no worker thread."""

    def __init__(
        self, *, max_bytes: int | None = None, room_bytes: int | None = None, clock: Clock | None = None
    ) -> None:
        super().__init__()
        self.max_bytes = max_bytes
        self.room_bytes = room_bytes or _UNLIMITED
        self._used = 0
        self._clock: Clock = clock if clock is not None else SystemClock()
        self._usage_lock = threading.Lock()

    @property
    def used_bytes(self) -> int:
        """The total bytes written to files that have not been removed."""
        return self._used

    def charge(self, node: MemoryNode, end: int, path: str) -> None:
        """Add a file's growth to the disk usage and update its modification time.

        `end` is the position at which the write ends. Raise ENOSPC if the usage would exceed `max_bytes`.
        """
        node.modified_ms = self._clock.time_ms()
        growth = end - node.written
        if growth <= 0 or not node.linked:
            return
        with self._usage_lock:
            if self.max_bytes is not None and self._used + growth > self.max_bytes:
                raise os_error(errno.ENOSPC, path)
            self._used += growth

    def refund(self, node: MemoryNode, size: int) -> None:
        """Release the space of `size` bytes that were removed from a file."""
        if size > 0 and node.linked:
            with self._usage_lock:
                self._used -= size

    def _new_node(self) -> MemoryNode:
        node = MemoryNode()
        node.modified_ms = self._clock.time_ms()
        return node

    def _dropped(self, node: MemoryNode) -> None:
        self.refund(node, node.written)
        node.linked = False

    def open(self, path: str, *, create: bool = False, exclusive: bool = False, read_only: bool = False) -> File:
        del read_only  # not enforced; read-only callers do not write
        if create:
            directory, name = self._parent_and_name(path)
            if name not in directory.entries:
                self._link(directory, name, self._new_node())
            elif exclusive:
                raise os_error(errno.EEXIST, path)
        return MemoryFile(self, self._file(path), path)

    def sync_directory(self, path: str) -> None:
        self._directory(path)

    def read_file(self, path: str) -> bytes:
        node = self._file(path)
        return bytes(node.read(0, node.size))

    def write_file_atomically(self, path: str, data: Buffer, sync: bool = True) -> None:
        write_file_atomically(self, path, data, sync)

    def free_bytes(self, path: str) -> int:
        total = self.total_bytes(path)
        return _UNLIMITED if total == _UNLIMITED else max(total - self._used, 0)

    def total_bytes(self, path: str) -> int:
        del path
        return self.room_bytes if self.max_bytes is None else self.max_bytes
