"""A seeded in-memory disk that simulates a page cache, power loss and I/O errors.

For each file, the disk tracks the durable contents and the changes since the last `sync()`. For each directory, it
tracks the changed entries since the last `sync_directory()`. `crash()` uses the seed to decide which changes survive:

- Contents: each 512-byte sector independently reverts to a state it had since the last sync. A write can be torn
  between sectors, and a later write can survive while an earlier one is lost.
- Size: the size reverts to a value it had since the last sync. Sectors that were never written back read as zeros.
- Truncation is atomic: truncated data never reappears next to data written after the truncation.
- Directory entries: creations, removals and renames can be undone, but changes to one name keep their order and a
  rename is atomic. For half of the seeds, changes to different names keep their order too, as in a journaling file
  system.

`kill()` simulates a process crash, which keeps all written data. Both `crash()` and `kill()` invalidate every handle
and lock. ENOSPC, EIO or a silent no-op can be injected into any call. Open handles are tracked so that tests can detect
leaks.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from random import Random

from blumfeld.env.clock import Clock, ManualClock
from blumfeld.env.disk import Buffer, File, Lock, write_file_atomically
from blumfeld.env.tree import Directory, Node, TreeDisk, os_error

SECTOR = 512
_UNLIMITED = 1 << 62

_Write = tuple[int, bytes | None]
"""A pending change: (position, data) for a write, or (new size, None) for a truncation or preallocation."""


class FaultyNode(Node):
    """A file's visible contents, its durable contents, and the pending changes between the two."""

    __slots__ = ("content", "durable", "durable_size", "pending")

    def __init__(self) -> None:
        super().__init__()
        self.content = bytearray()  # may be shorter than `size`; the remainder reads as zeros
        self.durable = bytearray()
        self.durable_size = 0
        self.pending: list[_Write] = []

    def write(self, position: int, data: bytes) -> None:
        _put(self.content, position, data)
        self.size = max(self.size, position + len(data))
        self.pending.append((position, data))

    def resize(self, size: int) -> None:
        del self.content[size:]
        self.size = size
        self.pending.append((size, None))

    def sync(self) -> None:
        for position, data in self.pending:
            if data is None:
                del self.durable[position:]
            else:
                _put(self.durable, position, data)
        self.durable_size = self.size
        self.pending.clear()

    def apply_power_loss(self, random: Random) -> None:
        """Reset the file to a state that the disk could hold after a power loss."""
        if self.pending:
            count = len(self.pending)
            mode = random.randrange(4)
            if mode == 0:
                self.pending.clear()
            elif mode == 1:
                self.sync()
            elif mode == 2:
                self._persist_changes(random, random.randrange(count + 1), ordered=True)
            else:
                self._persist_changes(random, random.randrange(count + 1), ordered=False)
            self.pending.clear()
        self.content = bytearray(self.durable)
        self.size = self.durable_size

    def _persist_changes(self, random: Random, until: int, *, ordered: bool) -> None:
        """Make some of the file's unsynced changes durable, as a power loss would leave them.

        The file gets the size that it had after the first `until` changes. If `ordered` is true, those changes are
        applied in order, and the last one may be torn. Otherwise a random cutoff is chosen for each sector, and only
        the writes before the cutoff reach that sector.
        """
        pending, size = self.pending, self.durable_size
        for position, data in pending[:until]:
            size = position if data is None else max(size, position + len(data))
        last = until if ordered else _next_truncation(pending, until, self.durable_size)
        cutoffs: dict[int, int] = {}
        for index in range(last):
            position, data = pending[index]
            if data is None:
                del self.durable[position:]
            elif ordered and index < until - 1:
                _put(self.durable, position, data)
            else:
                self._write_sectors(random, index, position, data, cutoffs, until if ordered else None)
        del self.durable[size:]
        self.durable_size = size

    def _write_sectors(
        self,
        random: Random,
        index: int,
        position: int,
        data: bytes,
        cutoffs: dict[int, int],
        until: int | None,
    ) -> None:
        """Simulate a torn write by copying a random subset of its sectors to the file's durable contents."""
        start = position
        end = position + len(data)
        while start < end:
            sector = start // SECTOR
            stop = min((sector + 1) * SECTOR, end)
            cutoff = cutoffs.get(sector)
            if cutoff is None:
                cutoff = cutoffs[sector] = random.randrange(len(self.pending) + 1 if until is None else 2 * until)
            if index < cutoff:
                _put(self.durable, start, data[start - position : stop - position])
            start = stop


def _put(content: bytearray, position: int, data: bytes) -> None:
    if position > len(content):
        content.extend(bytes(position - len(content)))
    content[position : position + len(data)] = data


def _next_truncation(pending: list[_Write], start: int, size: int) -> int:
    """Return the index of the first unsynced truncation at or after `start`.

    The result is `len(pending)` if there is no such truncation. The index matters because a change made after the
    truncation can survive a power loss only if the truncation survives too.
    """
    for index, (position, data) in enumerate(pending):
        if data is None:
            if position < size and index >= start:
                return index
            size = position
        else:
            size = max(size, position + len(data))
    return len(pending)


class FaultyDirectory(Directory[FaultyNode]):
    """A directory with separate visible and durable entries."""

    __slots__ = ("durable",)

    def __init__(self) -> None:
        super().__init__()
        self.durable: dict[str, Directory[FaultyNode] | FaultyNode] = {}


_Name = tuple[Directory[FaultyNode], str]


class _Change:
    """A creation, removal or rename of the file or directory `node`.

    `source` is the old directory entry and `target` is the new one. `source` is None for a creation, and `target` is
    None for a removal.
    """

    __slots__ = ("node", "source", "target")

    def __init__(self, node: Directory[FaultyNode] | FaultyNode, source: _Name | None, target: _Name | None):
        self.node = node
        self.source = source
        self.target = target

    def names(self) -> list[_Name]:
        return [name for name in (self.source, self.target) if name is not None]

    def apply(self) -> None:
        if self.source is not None:
            _durable(self.source[0]).pop(self.source[1], None)
        if self.target is not None:
            _durable(self.target[0])[self.target[1]] = self.node


def _durable(directory: Directory[FaultyNode]) -> dict[str, Directory[FaultyNode] | FaultyNode]:
    assert isinstance(directory, FaultyDirectory)
    return directory.durable


class Fault:
    """An injected disk fault, which makes matching disk calls fail with errno `code`.

    A call matches if its method name is `operation` (None matches any method) and its file path contains `path`. If
    `code` is None, the calls silently do nothing instead of failing. The first `after` matching calls succeed and the
    next `times` calls fail (all of them if `times` is None). `hits` counts the failures.
    """

    __slots__ = ("after", "code", "hits", "operation", "path", "times")

    def __init__(self, code: int | None, operation: str | None, path: str, after: int, times: int | None) -> None:
        self.code = code
        self.operation = operation
        self.path = path
        self.after = after
        self.times = times
        self.hits = 0

    def triggers(self, operation: str, path: str) -> bool:
        if (self.operation is not None and self.operation != operation) or self.path not in path:
            return False
        if self.after > 0:
            self.after -= 1
            return False
        if self.times is not None and self.hits >= self.times:
            return False
        self.hits += 1
        return True


class PowerCut(BaseException):
    """A simulated power loss during a disk call. Later calls also raise this exception, until `crash()` is called.

    It derives from `BaseException` so that ordinary error handlers do not catch it.
    """


class FaultyFile:
    """A handle to a file on a `FaultyDisk`. After a crash, every operation except `close` raises EBADF."""

    __slots__ = ("_disk", "_node", "_open", "path")

    def __init__(self, disk: FaultyDisk, node: FaultyNode, path: str) -> None:
        self.path = path
        self._disk = disk
        self._node = node
        self._open = True

    def _check(self, operation: str) -> bool:
        """Return whether a file operation should run, or raise EBADF or an injected error.

        The result is False if an injected fault turns the operation into a no-op.
        """
        if self not in self._disk.handles:
            raise os_error(errno.EBADF, self.path)
        return self._disk.check(operation, self.path)

    @property
    def size(self) -> int:
        return self._node.size

    def size_at(self, path: str) -> int | None:
        return self._node.size if self._disk.is_at(self._node, path) else None

    def append(self, parts: Buffer | Sequence[Buffer]) -> int:
        position = self._node.size
        if self._check("append"):
            data = bytes(parts) if isinstance(parts, bytes | bytearray | memoryview) else b"".join(parts)
            self._disk.charge(len(data), self.path)
            self._disk.touch(self._node)
            self._node.write(position, data)
        return position

    def write_at(self, position: int, data: Buffer) -> None:
        if self._check("write_at"):
            self._disk.charge(min(len(data), max(position + len(data) - len(self._node.content), 0)), self.path)
            self._disk.touch(self._node)
            self._node.write(position, bytes(data))

    def read_at(self, position: int, size: int) -> Buffer:
        self._check("read_at")
        end = min(position + size, self._node.size)
        data = bytes(self._node.content[position:end])
        return data + bytes(max(0, end - position) - len(data))

    def read_cached(self, position: int, size: int) -> Buffer | None:
        self._check("read_cached")
        return None if self._disk.is_cold() else self.read_at(position, size)

    def is_cached(self, position: int, size: int) -> bool:
        del position, size
        return not self._disk.is_cold()

    def send_to(self, socket: int, position: int, size: int) -> int:
        return os.write(socket, self.read_at(position, size))

    def truncate(self, size: int) -> None:
        if self._check("truncate") and size < self._node.size:
            self._disk.touch(self._node)
            self._node.resize(size)

    def preallocate(self, size: int) -> None:
        if self._check("preallocate") and size > self._node.size:
            self._disk.touch(self._node)
            self._node.resize(size)

    def sync(self) -> None:
        if self._check("sync"):
            self._node.sync()

    def close(self) -> None:
        self._disk.handles.discard(self)


class FaultyDisk(TreeDisk[FaultyNode]):
    """A file system that loses unflushed data and fails on demand, deterministically for a given seed.

    `cold` is the probability that `read_cached` misses the page cache. `clock` provides modification times.
    """

    def __init__(self, seed: int, *, cold: float = 0.0, clock: Clock | None = None) -> None:
        super().__init__()
        self._root = FaultyDirectory()
        self._random = Random(seed)  # noqa: S311 - repeatable on purpose
        self._journalled = self._random.random() < 0.5
        self._clock: Clock = clock if clock is not None else ManualClock()
        self._cold = cold
        self._faults: list[Fault] = []
        self._changes: list[_Change] = []
        self._dirty: dict[FaultyNode, None] = {}  # kept in insertion order, so that a seed replays exactly
        self.handles: set[FaultyFile] = set()
        self.max_free_bytes = _UNLIMITED
        self.calls = 0
        """The number of disk operations that have run so far. Each is a point at which a test can inject a fault."""
        self._power_until: int | None = None

    # Test controls.
    def open_handles(self) -> list[str]:
        """Return the paths of the open files."""
        return sorted(handle.path for handle in self.handles)

    def inject(
        self,
        code: int | None,
        operation: str | None = None,
        path: str = "",
        *,
        after: int = 0,
        times: int | None = 1,
    ) -> Fault:
        """Make matching disk calls fail with errno `code`.

        If `code` is None, the calls silently do nothing, which can simulate a missing fsync. `operation` is a method
        name of `File` or `Disk`, or None for any method. A call matches if its file path contains `path`. Reads cannot
        be made no-ops. `recover` removes the fault.
        """
        fault = Fault(code, operation, path, after, times)
        self._faults.append(fault)
        return fault

    def recover(self, fault: Fault | None = None) -> None:
        """Remove one injected fault, or all of them if `fault` is None."""
        if fault is None:
            self._faults.clear()
        elif fault in self._faults:
            self._faults.remove(fault)

    def cut_power_after(self, calls: int) -> None:
        """Simulate a power loss after `calls` more disk operations. Later operations raise `PowerCut`."""
        self._power_until = self.calls + calls

    @contextmanager
    def faults_suspended(self) -> Iterator[None]:
        """Suspend all faults within the context, so that a test can inspect the disk."""
        faults, power = self._faults, self._power_until
        self._faults, self._power_until = [], None
        try:
            yield
        finally:
            self._faults = faults
            self._power_until = None if power is None else max(power, self.calls)

    calm = faults_suspended
    """An alias of `faults_suspended`. It is the method's former name, which users' tests may still call."""

    def kill(self) -> None:
        """Simulate a process crash: drop all handles and locks, but keep all written data."""
        self.handles.clear()
        self._locks.clear()

    def crash(self) -> None:
        """Simulate a power loss. The seed decides which unflushed changes survive."""
        self.kill()
        self._power_until = None
        for node in self._dirty:
            node.apply_power_loss(self._random)
        self._dirty.clear()
        self._persist_directory_changes()
        self._restore(self._root)

    # Methods used by file handles.
    def check(self, operation: str, path: str) -> bool:
        """Count a disk operation, apply the injected faults to it, and return whether it should run.

        Raise `PowerCut` or OSError if the operation must fail. Return False if it must silently do nothing.
        """
        self.calls += 1
        if self._power_until is not None and self.calls > self._power_until:
            raise PowerCut
        for fault in self._faults:
            if fault.triggers(operation, path):
                if fault.code is None:
                    return False
                raise os_error(fault.code, path)
        return True

    def touch(self, node: FaultyNode) -> None:
        """Mark a file as dirty and update its modification time."""
        node.modified_ms = self._clock.time_ms()
        self._dirty[node] = None

    def charge(self, size: int, path: str) -> None:
        """Reserve space for `size` bytes, or raise ENOSPC."""
        if size > self.max_free_bytes:
            raise os_error(errno.ENOSPC, path)
        if self.max_free_bytes != _UNLIMITED:
            self.max_free_bytes -= size

    def is_cold(self) -> bool:
        """Decide at random whether a read misses the simulated page cache."""
        return self._cold > 0 and self._random.random() < self._cold

    # Journaled directory changes.
    def _new_node(self) -> FaultyNode:
        node = FaultyNode()
        node.modified_ms = self._clock.time_ms()
        return node

    def _new_directory(self) -> Directory[FaultyNode]:
        return FaultyDirectory()

    def _link(self, directory: Directory[FaultyNode], name: str, node: Directory[FaultyNode] | FaultyNode) -> None:
        super()._link(directory, name, node)
        self._changes.append(_Change(node, None, (directory, name)))

    def _unlink(self, directory: Directory[FaultyNode], name: str) -> None:
        node = directory.entries[name]
        super()._unlink(directory, name)
        self._changes.append(_Change(node, (directory, name), None))

    def _move(self, source: Directory[FaultyNode], name: str, target: Directory[FaultyNode], new_name: str) -> None:
        node = source.entries[name]
        super()._move(source, name, target, new_name)
        self._changes.append(_Change(node, (source, name), (target, new_name)))

    def _persist_directory_changes(self) -> None:
        changes, self._changes = self._changes, []
        mode = self._random.randrange(3)
        if mode == 0:
            return
        if mode == 1 or self._journalled:
            kept = len(changes) if mode == 1 else self._random.randrange(len(changes) + 1)
            for change in changes[:kept]:
                change.apply()
            return
        undone: set[_Name] = set()
        for change in changes:  # a change survives only if all earlier changes to the same name did
            names = change.names()
            if self._random.random() < 0.5 or any(name in undone for name in names):
                undone.update(names)
            else:
                change.apply()

    def _restore(self, directory: Directory[FaultyNode]) -> None:
        directory.entries = dict(_durable(directory))
        for node in directory.entries.values():
            if isinstance(node, Directory):
                self._restore(node)

    def sync_directory(self, path: str) -> None:
        directory = self._directory(path)
        if not self.check("sync_directory", path):
            return
        flushed_names: set[_Name] = set()
        kept: list[_Change] = []
        flushed: list[_Change] = []
        for change in reversed(self._changes):  # flushing a change also flushes earlier changes to the same names
            names = change.names()
            if any(name[0] is directory or name in flushed_names for name in names):
                flushed_names.update(names)
                flushed.append(change)
            else:
                kept.append(change)
        for change in reversed(flushed):
            change.apply()
        self._changes = kept[::-1]

    # The remaining `Disk` methods, each of which can fail.
    def open(self, path: str, *, create: bool = False, exclusive: bool = False, read_only: bool = False) -> File:
        del read_only
        self.check("open", path)
        if create:
            directory, name = self._parent_and_name(path)
            if name not in directory.entries:
                self._link(directory, name, self._new_node())
            elif exclusive:
                raise os_error(errno.EEXIST, path)
        handle = FaultyFile(self, self._file(path), path)
        self.handles.add(handle)
        return handle

    def list(self, path: str) -> list[str]:
        self.check("list", path)
        return super().list(path)

    def make_directories(self, path: str) -> None:
        if self.check("make_directories", path):
            super().make_directories(path)

    def remove(self, path: str) -> None:
        if self.check("remove", path):
            super().remove(path)

    def remove_tree(self, path: str) -> None:
        if self.check("remove_tree", path):
            super().remove_tree(path)

    def rename(self, source: str, target: str) -> None:
        if self.check("rename", source):
            super().rename(source, target)

    def lock(self, path: str) -> Lock:
        self.check("lock", path)
        return super().lock(path)

    def read_file(self, path: str) -> bytes:
        self.check("read_file", path)
        node = self._file(path)
        return bytes(node.content) + bytes(node.size - len(node.content))

    def write_file_atomically(self, path: str, data: Buffer, sync: bool = True) -> None:
        write_file_atomically(self, path, data, sync)

    def free_bytes(self, path: str) -> int:
        del path
        return self.max_free_bytes

    def total_bytes(self, path: str) -> int:
        del path
        return _UNLIMITED
