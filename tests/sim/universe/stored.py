"""Read a simulated node's files without the node noticing: no simulated time passes and no injected fault fires.

The checks take their expected values from these bytes, not from the indexes and caches that they verify.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from functools import lru_cache
from struct import unpack_from
from typing import TYPE_CHECKING, NamedTuple

from blumfeld.env.faulty_disk import FaultyDirectory, FaultyNode
from blumfeld.protocol.batch import CorruptBatch, RecordBatch
from blumfeld.protocol.records import read_records
from tests.sim.universe.history import Violation

if TYPE_CHECKING:
    from blumfeld.storage.log.unified_log import Log
    from blumfeld.storage.segment.log_segment import Segment
    from blumfeld.testing.simulation.disk import SimulatedDisk

LENGTH_PREFIX_BYTES = 12


class StoredRecord(NamedTuple):
    offset: int
    timestamp: int
    key: bytes | None
    value: bytes | None


class Batch(NamedTuple):
    """A record batch as stored. `end` is the offset after its last record."""

    base: int
    end: int
    leader_epoch: int
    producer_id: int
    producer_epoch: int
    sequence: int
    is_transactional: bool
    is_control: bool
    size: int
    records: tuple[StoredRecord, ...]

    @property
    def marker(self) -> tuple[bool, int] | None:
        """(committed, coordinator epoch) if this batch is a transaction marker."""
        if not (self.is_control and self.is_transactional and self.records):
            return None
        _, _, key, value = self.records[0]
        assert key is not None
        assert value is not None
        return unpack_from(">h", key, 2)[0] == 1, unpack_from(">i", value, 2)[0]

    def __str__(self) -> str:
        producer = f", producer {self.producer_id}:{self.producer_epoch}" if self.producer_id >= 0 else ""
        return f"batch [{self.base}, {self.end}) of leader epoch {self.leader_epoch}{producer}"


@lru_cache(maxsize=8192)
def parse_batch(data: bytes) -> Batch:
    """Parse one batch. Replicas store the same bytes, so each batch is parsed once."""
    batch = RecordBatch(data)
    if not batch.is_valid_crc():
        raise CorruptBatch(f"the batch at offset {batch.base_offset} has a wrong CRC")
    return Batch(
        batch.base_offset,
        batch.next_offset,
        batch.leader_epoch,
        batch.producer_id,
        batch.producer_epoch,
        batch.base_sequence,
        batch.is_transactional,
        batch.is_control,
        len(data),
        tuple(StoredRecord(*record[:4]) for record in read_records(batch)),
    )


def parse_batches(data: bytes | bytearray, start: int = 0, end: int | None = None) -> Iterator[Batch]:
    """Parse the batches between two byte positions. Raises CorruptBatch."""
    end = len(data) if end is None else end
    while start < end:
        length = int.from_bytes(data[start + 8 : start + LENGTH_PREFIX_BYTES], "big")
        following = start + LENGTH_PREFIX_BYTES + length
        yield parse_batch(bytes(data[start:following]))
        start = following


def file_at(disk: SimulatedDisk, path: str) -> FaultyNode | None:
    """Return the file that a process sees at `path`."""
    found = disk._find(path)
    return found if isinstance(found, FaultyNode) else None


def _padded(stored: bytearray, size: int) -> bytearray:
    """Add the zeros that the simulated disk omits. They complete a batch whose torn write has lost only zeros."""
    return stored if len(stored) >= size else stored.ljust(size, b"\0")


def durable_contents(disk: SimulatedDisk, path: str) -> bytearray:
    """Return the bytes at `path` that survive every power cut; none if the file's name is not durable."""
    node: object = disk._root
    for name in filter(None, path.split("/")):
        node = node.durable.get(name) if isinstance(node, FaultyDirectory) else None
    return _padded(node.durable, node.durable_size) if isinstance(node, FaultyNode) else bytearray()


@contextmanager
def without_faults(disk: SimulatedDisk) -> Iterator[None]:
    """Suspend injected faults and delays while a check calls the product's own read path."""
    call_s, disk.call_s = disk.call_s, 0.0
    try:
        with disk.faults_suspended():
            yield
    finally:
        disk.call_s = call_s


def deleted_files(disk: SimulatedDisk) -> dict[str, FaultyNode | None]:
    """Return the files that a fault has deleted while the broker may still use them, by path."""
    return vars(disk).setdefault("deleted_files", {})


def delete_behind_the_broker(disk: SimulatedDisk, path: str) -> None:
    """Delete a file, but keep it for the checks, because the broker notices the deletion only later."""
    deleted_files(disk)[path] = file_at(disk, path)
    with without_faults(disk):
        disk.remove(path)


class StoredLog:
    """The batches in the segment files of one log. `refresh` keeps them up to date."""

    def __init__(self, disk: SimulatedDisk, log: Log) -> None:
        self.disk = disk
        self.log = log
        self.batches: list[Batch] = []
        self._generation = -1
        self._sizes: dict[Segment, int] = {}

    @property
    def lacks_a_file(self) -> bool:
        return any(path.startswith(f"{self.log.directory}/") for path in deleted_files(self.disk))

    def refresh(self) -> bool:
        """Read new batches. Return True if the log changed in another way than by appends, or is read first."""
        log = self.log
        known = list(self._sizes)
        is_rewritten = log.generation != self._generation or log.segments[: len(known)] != known
        is_rewritten = is_rewritten or any(segment.size < size for segment, size in self._sizes.items())
        if is_rewritten:
            self.batches, self._sizes, self._generation = [], {}, log.generation
        for segment in log.segments:
            position = self._sizes.get(segment, 0)
            if position < segment.size:
                self.batches += self._read(segment, position)
            self._sizes[segment] = segment.size
        return is_rewritten

    def _read(self, segment: Segment, position: int) -> list[Batch]:
        path = segment.data.path
        file = file_at(self.disk, path) or deleted_files(self.disk).get(path)
        if file is None or file.size < segment.size:
            raise Violation(f"{path} is missing or shorter than its segment of {segment.size} bytes")
        try:
            batches = list(parse_batches(_padded(file.content, segment.size), position, segment.size))
        except CorruptBatch as error:
            raise Violation(f"{path} is in use and corrupt: {error}") from error
        if batches[0].base < segment.base_offset:
            raise Violation(f"{path} contains {batches[0]}")
        return batches

    def durable_end(self) -> int:
        """Return the offset up to which the log survives every power cut."""
        for segment in self.log.segments:
            file = file_at(self.disk, segment.data.path)
            if file is None or not segment.size:
                continue
            durable = durable_contents(self.disk, segment.data.path)
            if self.log.config.compact:  # A cleaned segment is durable under a temporary name first.
                durable = _padded(file.durable, file.durable_size)
            content = _padded(file.content, segment.size)
            if durable[: segment.size] == content[: segment.size]:
                continue
            position = 0
            for batch in parse_batches(content, 0, segment.size):
                following = position + batch.size
                if durable[position:following] != content[position:following]:
                    return batch.base
                position = following
        return self.log.log_end_offset
