"""The in-memory directory tree shared by `MemoryDisk` and `FaultyDisk`.

It implements create, remove, rename and list with POSIX error codes; subclasses store file contents. Every change to a
directory entry goes through `_link`, `_unlink` or `_move`, so that a subclass can journal it.
"""

from __future__ import annotations

import errno
import os
from typing import Generic, TypeVar

from blumfeld.env.disk import DiskBusy, Lock


class Node:
    """An inode: the state of a file that is independent of its name."""

    __slots__ = ("modified_ms", "size")

    def __init__(self) -> None:
        self.size = 0
        self.modified_ms = 0


N = TypeVar("N", bound=Node)


class Directory(Generic[N]):
    """A directory, which maps names to files and subdirectories."""

    __slots__ = ("entries",)

    def __init__(self) -> None:
        self.entries: dict[str, Directory[N] | N] = {}


def os_error(code: int, path: str) -> OSError:
    """Create an OSError for an errno and a path, with the same type and message as a real one."""
    return OSError(code, os.strerror(code), path)


class TreeLock:
    """A simulated file lock on an in-memory disk."""

    __slots__ = ("_holders", "_path")

    def __init__(self, holders: set[str], path: str) -> None:
        self._holders = holders
        self._path = path

    def release(self) -> None:
        self._holders.discard(self._path)


class TreeDisk(Generic[N]):
    """An in-memory directory tree. Subclasses add file contents."""

    def __init__(self) -> None:
        self._root: Directory[N] = Directory()
        self._locks: set[str] = set()

    # Hooks that a subclass can override to journal changes.
    def _link(self, directory: Directory[N], name: str, node: Directory[N] | N) -> None:
        directory.entries[name] = node

    def _unlink(self, directory: Directory[N], name: str) -> None:
        del directory.entries[name]

    def _move(self, source: Directory[N], name: str, target: Directory[N], new_name: str) -> None:
        target.entries[new_name] = source.entries.pop(name)

    def _dropped(self, node: N) -> None:
        """Do nothing by default. Subclasses override this hook to free a removed or replaced file's space."""

    def _new_node(self) -> N:
        """Create the node of an empty file. Subclasses must implement this method."""
        raise AssertionError("subclasses must implement _new_node")

    def _new_directory(self) -> Directory[N]:
        """Create an empty directory."""
        return Directory()

    # Path lookup.
    def _find(self, path: str) -> Directory[N] | N | None:
        node: Directory[N] | N = self._root
        for part in path.split("/"):
            if part in ("", "."):
                continue
            if not isinstance(node, Directory):
                return None
            child = node.entries.get(part)
            if child is None:
                return None
            node = child
        return node

    def _directory(self, path: str) -> Directory[N]:
        node = self._find(path)
        if node is None:
            raise os_error(errno.ENOENT, path)
        if not isinstance(node, Directory):
            raise os_error(errno.ENOTDIR, path)
        return node

    def is_at(self, node: N, path: str) -> bool:
        """Return whether `node` is the file at `path`. Raise FileNotFoundError if there is no such file."""
        return self._file(path) is node

    def _file(self, path: str) -> N:
        node = self._find(path)
        if node is None:
            raise os_error(errno.ENOENT, path)
        if isinstance(node, Directory):
            raise os_error(errno.EISDIR, path)
        return node

    def _parent_and_name(self, path: str) -> tuple[Directory[N], str]:
        head, _, name = path.rstrip("/").rpartition("/")
        return self._directory(head), name

    # The directory operations of `Disk`.
    def exists(self, path: str) -> bool:
        return self._find(path) is not None

    def is_directory(self, path: str) -> bool:
        return isinstance(self._find(path), Directory)

    def size(self, path: str) -> int:
        return self._file(path).size

    def modified_ms(self, path: str) -> int:
        return self._file(path).modified_ms

    def free_inodes(self, path: str) -> int | None:
        del path
        return None

    def list(self, path: str) -> list[str]:
        return sorted(self._directory(path).entries)

    def make_directories(self, path: str) -> None:
        directory = self._root
        for part in path.split("/"):
            if part in ("", "."):
                continue
            child = directory.entries.get(part)
            if child is None:
                child = self._new_directory()
                self._link(directory, part, child)
            elif not isinstance(child, Directory):
                raise os_error(errno.EEXIST, path)
            directory = child

    def remove(self, path: str) -> None:
        node = self._file(path)
        self._unlink(*self._parent_and_name(path))
        self._dropped(node)

    def remove_tree(self, path: str) -> None:
        node = self._find(path)
        if node is None:
            return
        if not isinstance(node, Directory):
            raise os_error(errno.ENOTDIR, path)
        for name, child in list(node.entries.items()):
            if isinstance(child, Directory):
                self.remove_tree(f"{path}/{name}")
            else:
                self._unlink(node, name)
                self._dropped(child)
        if node is not self._root:
            self._unlink(*self._parent_and_name(path))

    def rename(self, source: str, target: str) -> None:
        node = self._find(source)
        if node is None:
            raise os_error(errno.ENOENT, source)
        source_directory, source_name = self._parent_and_name(source)
        target_directory, target_name = self._parent_and_name(target)
        replaced = target_directory.entries.get(target_name)
        if replaced is node:
            return
        if isinstance(replaced, Directory):
            if not isinstance(node, Directory):
                raise os_error(errno.EISDIR, target)
            if replaced.entries:
                raise os_error(errno.ENOTEMPTY, target)
        elif replaced is not None and isinstance(node, Directory):
            raise os_error(errno.ENOTDIR, target)
        self._move(source_directory, source_name, target_directory, target_name)
        if replaced is not None and not isinstance(replaced, Directory):
            self._dropped(replaced)

    def lock(self, path: str) -> Lock:
        directory, name = self._parent_and_name(path)
        if path in self._locks:
            raise DiskBusy(errno.EBUSY, "another process holds the lock", path)
        if name not in directory.entries:
            self._link(directory, name, self._new_node())
        self._locks.add(path)
        return TreeLock(self._locks, path)
