"""Implements a segment's sparse offset index and time index, in Kafka's file formats.

An `.index` entry has 8 bytes: a batch's relative last offset and its file position, both int32. A `.timeindex` entry
has 12 bytes: the largest timestamp so far (int64) and the relative last offset of its batch (int32).

Index files are neither kept open nor memory-mapped, because truncating a mapped file can crash the process. They are
read whole on first use and kept in a bounded cache. New entries are buffered and written in groups. A crash can lose
the buffered entries, but recovery rebuilds the indexes of unflushed segments anyway.

Invariants:
- Offsets, positions and timestamps are strictly increasing.
- The index files of an active segment are preallocated with zeros to segment.index.bytes, rounded down to whole
  entries. `seal` trims them.
- The file contains the older entries, and the buffer `_tail` contains the newer ones that are not written yet.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable
from struct import Struct
from typing import TYPE_CHECKING, Final, Self

from blumfeld.storage.errors import WouldBlock

if TYPE_CHECKING:
    from blumfeld.env.disk import Buffer, Disk, File

_OFFSET_ENTRY: Final = Struct(">ii")
_TIME_ENTRY: Final = Struct(">qi")
_unpack_int32: Final = Struct(">i").unpack_from
_unpack_int64: Final = Struct(">q").unpack_from
_TAIL_BYTES: Final = 4096
MAX_RELATIVE_OFFSET: Final = 2**31 - 1


class CorruptIndex(Exception):
    """An index file is missing or invalid."""


class LoadedIndexes:
    """A size-bounded cache of loaded index files with second-chance eviction."""

    def __init__(self, disk: Disk, max_bytes: int, lock: threading.Lock) -> None:
        self.disk = disk
        self.lock = lock
        self._max_bytes = max_bytes
        self._bytes = 0
        self._queue: deque[Index] = deque()

    def open(self, index: Index, *, create: bool) -> File:
        """Open an index file under the cache's lock, so that no other thread can rename the file meanwhile."""
        with self.lock:
            return self.disk.open(index.path, create=create)

    @property
    def loaded_bytes(self) -> int:
        return self._bytes

    def admit(self, index: Index, size: int) -> None:
        """Add a newly loaded index of `size` bytes to the cache, evicting others if needed."""
        with self.lock:
            self._queue.append(index)
            self._bytes += size
            attempts = 2 * len(self._queue)
            while self._bytes > self._max_bytes and attempts > 0:
                attempts -= 1
                candidate = self._queue.popleft()
                if candidate is index or candidate.recent:
                    candidate.recent = candidate is index
                    self._queue.append(candidate)
                else:
                    self._bytes -= candidate.unload()

    def adjust_size(self, size: int) -> None:
        """Update the cache's total size after a cached index grew by `size` bytes, or shrank if `size` is negative."""
        with self.lock:
            self._bytes += size

    def discard(self, index: Index) -> None:
        """Remove an index from the cache. Call this only in the thread that loads the index."""
        if not index.loaded:
            return
        with self.lock:
            if index.loaded:
                self._queue.remove(index)
                self._bytes -= index.unload()


class Index:
    """The base class of the offset index and the time index.

    It manages a file of fixed-size entries, a cached copy of that file, and the entries that are not written yet.
    """

    __slots__ = (
        "_body",
        "_loaded",
        "_original",
        "_rebuilding",
        "_size",
        "_tail",
        "base_offset",
        "max_bytes",
        "path",
        "recent",
    )
    entry_size: int

    def __init__(self, loaded: LoadedIndexes, path: str, base_offset: int, max_bytes: int, *, new: bool) -> None:
        """Initialize the index. If `new` is true, it starts empty; otherwise its file is read on first use."""
        self._loaded = loaded
        self._original: Self | None = None
        self.path = path
        self.base_offset = base_offset
        self.max_bytes = max_bytes - max_bytes % self.entry_size
        self.recent = False
        self._body: bytearray | None = None
        self._size = 0 if new else -1
        """The size in bytes of the entries in the index file.

        It is -1 until the file has been read.
        """
        self._tail = bytearray()
        self._rebuilding = False
        """Whether the index is being rebuilt, in which case nothing is written until `finish_rebuild`."""

    @property
    def entries(self) -> int:
        """The number of entries in the index."""
        return (self._known_size() + len(self._tail)) // self.entry_size

    @property
    def full(self) -> bool:
        """Whether the index has no room for another entry, so that the segment must be rolled."""
        return self._known_size() + len(self._tail) >= self.max_bytes

    @property
    def is_rebuilding(self) -> bool:
        """Whether the index is being rebuilt."""
        return self._rebuilding

    @property
    def loaded(self) -> bool:
        """Whether the entries in the file are cached in memory."""
        return self._body is not None

    def copy(self) -> Self:
        """Return a read-only copy of the index for use in a worker thread.

        The copy reads the index file on its own, and does not use the shared cache of loaded indexes.
        """
        copy = type(self)(self._loaded, self.path, self.base_offset, self.max_bytes, new=False)
        copy._original = self
        copy._size, copy._tail = self._size, bytearray(self._tail)
        copy._rebuilding = self._rebuilding  # Copy this last, to detect a rebuild that started during the copy.
        return copy

    def load_nonblocking(self, max_bytes: int) -> int:
        """Load the index without blocking, and return the number of bytes read.

        Raises:
            WouldBlock: The file is not in the page cache or is larger than `max_bytes`.
        """
        if self._body is not None:
            return 0

        def read(file: File, size: int) -> Buffer:
            data = file.read_cached(0, size) if size <= max_bytes else None
            if data is None:
                raise WouldBlock
            return data

        return len(self._load(read))

    def _known_size(self) -> int:
        if self._size < 0:
            self._load()
        return self._size

    def unload(self) -> int:
        """Drop the cached entries and return their size in bytes."""
        body, self._body = self._body, None
        return 0 if body is None else len(body)

    def _content(self, nonblocking_bytes: int | None = None) -> bytearray:
        """Return the index entries that are stored in the file, loading them if necessary.

        If `nonblocking_bytes` is set, raise `WouldBlock` instead of loading a file that is larger than that or is not
        in the page cache.
        """
        if self._rebuilding and self._original is not None:
            raise CorruptIndex(f"{self.path} is being rebuilt")
        self.recent = True
        if self._body is None and nonblocking_bytes is not None and self._size:
            self.load_nonblocking(nonblocking_bytes)
        body = self._body
        return body if body is not None else self._load()

    def _load(self, read: Callable[[File, int], Buffer] | None = None) -> bytearray:
        if self._size == 0:
            return bytearray()
        body = self._read(read if read is not None else _read_blocking)
        self._check(body)
        self._size = len(body)
        self._body = body
        if self._original is None:
            self._loaded.admit(self, len(body))
        return body

    def _read(self, read: Callable[[File, int], Buffer]) -> bytearray:
        """Read the entries from the file. If the number of entries is not known yet, strip the preallocated zeros."""
        try:
            file = self._loaded.open(self if self._original is None else self._original, create=False)
        except FileNotFoundError as error:
            raise CorruptIndex(f"{self.path} is missing") from error
        try:
            size = file.size
            body = bytearray(read(file, size if self._size < 0 else self._size))
        finally:
            file.close()
        if self._size < 0:
            if body.endswith(bytes(self.entry_size)):
                body = body.rstrip(b"\0")
                body.extend(bytes(-len(body) % self.entry_size))  # The last entry may itself end in zeros.
            if len(body) % self.entry_size or len(body) > size:
                raise CorruptIndex(
                    f"{self.path} has {size} bytes, which is not a multiple of the entry size {self.entry_size}"
                )
        elif len(body) < self._size:
            raise CorruptIndex(f"{self.path} has {size} bytes, but at least {self._size} bytes were expected")
        return body

    def _check(self, body: bytearray) -> None:
        """Check the first and last index entries, and raise `CorruptIndex` if they are invalid or out of order."""
        raise AssertionError("subclasses must implement _check")

    def write(self) -> None:
        """Write the buffered entries to the file, creating and preallocating it if necessary."""
        if not self._tail or self._rebuilding:
            return
        size = self._known_size()
        file = self._loaded.open(self, create=True)
        try:
            if size == 0:
                file.truncate(0)
            file.preallocate(self.max_bytes)
            file.write_at(size, self._tail)
        finally:
            file.close()
        body = self._body
        if body is not None:
            body += self._tail
            self._loaded.adjust_size(len(self._tail))
        self._size = size + len(self._tail)
        self._tail = bytearray()

    def finish_rebuild(self) -> None:
        """Atomically replace the file with the entries that were added since `start_rebuild`."""
        with self._loaded.lock:
            self._loaded.disk.write_file_atomically(self.path, self._tail)
        self._size = len(self._tail)
        self._tail = bytearray()
        self._rebuilding = False

    def seal(self, *, sync: bool = False) -> None:
        """Write all entries, and trim the unused preallocated space from the index file.

        An index without entries gets an empty file.
        """
        self.write()
        file = self._loaded.open(self, create=True)
        try:
            file.truncate(self._known_size())
            if sync:
                file.sync()
        finally:
            file.close()

    def sync(self) -> None:
        """Sync the index file to disk. This is thread-safe.

        A missing file is skipped, because it is rebuilt on use.
        """
        try:
            file = self._loaded.open(self, create=False)
        except FileNotFoundError:
            return
        try:
            file.sync()
        finally:
            file.close()

    def reset(self) -> None:
        """Remove all entries. The file is truncated at the next write."""
        self._clear()
        self._rebuilding = False

    def _clear(self) -> None:
        self._loaded.discard(self)
        self._tail = bytearray()
        self._size = 0

    def start_rebuild(self) -> None:
        """Remove all entries from memory, and leave the file unchanged until `finish_rebuild`."""
        self._rebuilding = True  # Set this first, so that a concurrent copy is marked as invalid.
        self._clear()

    def release(self) -> None:
        """Drop the cached contents of the file. Unwritten entries are kept."""
        self._loaded.discard(self)

    def _truncate_bytes(self, size: int) -> None:
        """Truncate the index to its first `size` bytes of entries."""
        written = self._known_size()
        if size >= written:
            del self._tail[size - written :]
            return
        self._tail = bytearray()
        file = self._loaded.open(self, create=True)
        try:
            file.truncate(size)  # Old entries must not reappear after the new ones.
        finally:
            file.close()
        body = self._body
        if body is not None:
            del body[size:]
            self._loaded.adjust_size(size - written)
        self._size = size


class OffsetIndex(Index):
    """An index from a batch's last offset to its position in the segment file."""

    __slots__ = ()
    entry_size = 8

    def append(self, last_offset: int, position: int) -> None:
        """Add an entry. The offset and the position must be higher than those of the previous entry."""
        self._tail += _OFFSET_ENTRY.pack(last_offset - self.base_offset, position)
        if len(self._tail) >= _TAIL_BYTES:
            self.write()

    def position_for(self, offset: int, nonblocking_bytes: int | None = None) -> tuple[int, int]:
        """Return the range of file positions in which to search for the batch with `offset`.

        The result is the lowest and highest position at which the batch can start. The highest is -1 if no later entry
        bounds it. If `nonblocking_bytes` is set, raise `WouldBlock` instead of loading an index file that is larger
        than that or is not in the page cache.
        """
        relative = offset - self.base_offset
        tail = self._tail
        if tail and _unpack_int32(tail)[0] <= relative:
            entry = _floor_int32(tail, len(tail) >> 3, 0, relative)
            start = _unpack_int32(tail, (entry << 3) + 4)[0]
            following = (entry + 1) << 3
            return start, _unpack_int32(tail, following + 4)[0] if following < len(tail) else -1
        body = self._content(nonblocking_bytes)
        entry = _floor_int32(body, len(body) >> 3, 0, relative)
        following = (entry + 1) << 3
        if following < len(body):
            end = _unpack_int32(body, following + 4)[0]
        else:
            end = _unpack_int32(tail, 4)[0] if tail else -1
        return (_unpack_int32(body, (entry << 3) + 4)[0] if entry >= 0 else 0), end

    def boundary_before(self, position: int, nonblocking_bytes: int | None = None) -> int:
        """Return the file position of the last indexed batch that starts at or before `position`, or 0 if none does."""
        tail = self._tail
        if tail and _unpack_int32(tail, 4)[0] <= position:
            entry = _floor_int32(tail, len(tail) >> 3, 4, position)
            return int(_unpack_int32(tail, (entry << 3) + 4)[0])
        body = self._content(nonblocking_bytes)
        entry = _floor_int32(body, len(body) >> 3, 4, position)
        return int(_unpack_int32(body, (entry << 3) + 4)[0]) if entry >= 0 else 0

    def last_position(self) -> int:
        """Return the segment file position of the last indexed batch, or 0 if the index is empty."""
        data = self._tail or self._content()
        return int(_unpack_int32(data, len(data) - 4)[0]) if data else 0

    def truncate(self, offset: int) -> None:
        """Remove the entries at or above `offset`."""
        relative = offset - self.base_offset - 1
        body, tail = self._content(), self._tail
        kept = _floor_int32(body, len(body) >> 3, 0, relative) + 1
        kept += _floor_int32(tail, len(tail) >> 3, 0, relative) + 1
        self._truncate_bytes(kept << 3)

    def all(self) -> list[tuple[int, int]]:
        """Return all entries as (last offset, position) pairs. Only tests and tools use this."""
        data = self._content() + self._tail
        return [(self.base_offset + relative, position) for relative, position in _OFFSET_ENTRY.iter_unpack(data)]

    def _check(self, body: bytearray) -> None:
        if not body:
            return
        first, last = _OFFSET_ENTRY.unpack_from(body), _OFFSET_ENTRY.unpack_from(body, len(body) - 8)
        if first[0] < 0 or first[1] < 0 or (len(body) > 8 and (last[0] <= first[0] or last[1] <= first[1])):
            raise CorruptIndex(f"{self.path} has invalid entries: the first is {first} and the last is {last}")


class TimeIndex(Index):
    """The time index of a segment.

    Each entry holds the largest timestamp so far and the last offset of the batch that contains that timestamp.

    The last slot of the index is reserved, because a final entry is added when the segment is rolled or closed.
    """

    __slots__ = ()
    entry_size = 12

    @property
    def full(self) -> bool:
        return self._known_size() + len(self._tail) >= self.max_bytes - 12

    def append(self, timestamp: int, offset: int) -> None:
        """Add an entry if `timestamp` is higher than that of the last entry."""
        if timestamp > self.last()[0]:
            self._tail += _TIME_ENTRY.pack(timestamp, offset - self.base_offset)
            if len(self._tail) >= _TAIL_BYTES:
                self.write()

    def last(self) -> tuple[int, int]:
        """Return the last entry as (timestamp, offset), or (-1, base offset) if the index is empty."""
        data = self._tail
        if not data:
            if self._size == 0:
                return -1, self.base_offset
            data = self._content()
            if not data:
                return -1, self.base_offset
        timestamp, relative = _TIME_ENTRY.unpack_from(data, len(data) - 12)
        return timestamp, self.base_offset + relative

    def last_below(self, offset: int) -> tuple[int, int]:
        """Return the last entry whose offset is below `offset`, as (timestamp, offset).

        Return (-1, base offset) if there is no such entry.
        """
        data = self._content() + self._tail
        kept = self._kept_below(data, offset)
        if not kept:
            return -1, self.base_offset
        timestamp, relative = _TIME_ENTRY.unpack_from(data, kept - 12)
        return timestamp, self.base_offset + relative

    def offset_before(self, timestamp: int) -> int:
        """Return the offset of the last entry with a timestamp below `timestamp`, or the base offset if none exists."""
        tail = self._tail
        data = tail if tail and _unpack_int64(tail)[0] < timestamp else self._content()
        low, high = 0, len(data) // 12
        while low < high:
            middle = (low + high) >> 1
            if _unpack_int64(data, middle * 12)[0] < timestamp:
                low = middle + 1
            else:
                high = middle
        return self.base_offset + (int(_unpack_int32(data, low * 12 - 4)[0]) if low else 0)

    def truncate(self, offset: int) -> None:
        """Remove the entries at or above `offset`."""
        self._truncate_bytes(self._kept_below(self._content() + self._tail, offset))

    def _kept_below(self, data: bytearray, offset: int) -> int:
        relative = offset - self.base_offset
        kept = len(data)
        while kept and _unpack_int32(data, kept - 4)[0] >= relative:
            kept -= 12
        return kept

    def all(self) -> list[tuple[int, int]]:
        """Return all entries as (timestamp, offset) pairs. Only tests and tools use this."""
        data = self._content() + self._tail
        return [(timestamp, self.base_offset + relative) for timestamp, relative in _TIME_ENTRY.iter_unpack(data)]

    def _check(self, body: bytearray) -> None:
        if not body:
            return
        first, last = _TIME_ENTRY.unpack_from(body), _TIME_ENTRY.unpack_from(body, len(body) - 12)
        if first[1] < 0 or last[1] < 0 or (len(body) > 12 and (last[0] <= first[0] or last[1] < first[1])):
            raise CorruptIndex(f"{self.path} has invalid entries: the first is {first} and the last is {last}")


def _read_blocking(file: File, size: int) -> Buffer:
    return file.read_at(0, size)


def _floor_int32(data: bytearray, count: int, at: int, bound: int) -> int:
    """Binary-search 8-byte index entries for the last one whose key is at most `bound`.

    The key is the int32 at byte `at` of each entry. Return the entry's index, or -1 if there is none.
    """
    low, high = 0, count
    while low < high:
        middle = (low + high) >> 1
        if _unpack_int32(data, (middle << 3) + at)[0] <= bound:
            low = middle + 1
        else:
            high = middle
    return low - 1
