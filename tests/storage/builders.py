"""Record batch builders and a harness that opens, kills and reopens a log."""

from __future__ import annotations

from dataclasses import replace
from struct import pack_into
from typing import Any

from blumfeld.env.clock import ManualClock
from blumfeld.env.disk import Buffer, Disk
from blumfeld.protocol.batch import ATTRIBUTES_AT, CRC_AT, HEADER_SIZE, PREFIX_SIZE, RecordBatch, iterate_batches
from blumfeld.protocol.checksum import crc32c
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.primitives import encode_varint
from blumfeld.protocol.records import Record, build_batch, end_transaction_batch, read_records
from blumfeld.storage.directories.log_directory import LogDirectory
from blumfeld.storage.log.log_config import LogConfig
from blumfeld.storage.log.results import AppendResult, ReadResult, TimestampOffset
from blumfeld.storage.log.unified_log import Log

NOW = 1_700_000_000_000


def batch(
    *values: bytes,
    count: int = 1,
    key: bytes | None = b"k",
    timestamp: int = NOW,
    base_offset: int = 0,
    **options: Any,
) -> bytearray:
    """Build a producer's batch from `values`, or from `count` records whose values are their indexes."""
    contents = values or tuple(b"%d" % number for number in range(count))
    records = [Record(base_offset + i, timestamp, key, value) for i, value in enumerate(contents)]
    return bytearray(build_batch(records, base_offset=base_offset, **options))


def sized_batch(size: int, **options: Any) -> bytearray:
    """Build a one-record batch of exactly `size` bytes."""
    value = size - len(batch(b"", **options))
    while True:
        data = batch(bytes(value), **options)
        if len(data) == size:
            return data
        value -= max(len(data) - size, 1)


def far_future() -> bytearray:
    """Build a batch with a current header timestamp and a record timestamp that overflows 64 bits."""
    data = bytearray(build_batch([Record(0, NOW, b"k", None)]))
    payload = data[HEADER_SIZE:]
    body = payload[1:2] + encode_varint(2**63 - 1) + payload[3:]
    data[HEADER_SIZE:] = encode_varint(len(body)) + body
    pack_into(">i", data, 8, len(data) - PREFIX_SIZE)
    pack_into(">I", data, CRC_AT, crc32c(bytes(data[ATTRIBUTES_AT:])))
    return data


def marker(
    *, commit: bool, producer_id: int, producer_epoch: int = 0, coordinator_epoch: int = 0, timestamp: int = NOW
) -> bytearray:
    """Build a transaction marker batch."""
    return bytearray(
        end_transaction_batch(
            commit=commit,
            base_offset=0,
            timestamp=timestamp,
            leader_epoch=-1,
            producer_id=producer_id,
            producer_epoch=producer_epoch,
            coordinator_epoch=coordinator_epoch,
        )
    )


def offsets(records: Buffer) -> list[int]:
    """Return the offsets of all records in the complete batches."""
    return [record.offset for batch in iterate_batches(records) for record in read_records(batch)]


def ranges(records: Buffer) -> list[tuple[int, int]]:
    """Return the first and last offset of each batch."""
    return [(batch.base_offset, batch.last_offset) for batch in iterate_batches(records)]


def read(log: Log, offset: int, max_bytes: int = 1 << 20, **options: Any) -> ReadResult:
    """Read from a log. `Log.read` alone returns no records if they may not be in the page cache."""
    while (result := log.read(offset, max_bytes, **options)).blocking_read is not None:
        hint = log.hints.get(offset)
        result = result.blocking_read()
        if len(result.records) or log.hints.get(offset) == hint:  # A new hint skips a gap between two segments.
            break
    return result


def look_up(log: Log, timestamp: int | None) -> TimestampOffset | None:
    """Return the first record at or after `timestamp`, or for None the one with the largest. May block on the disk."""
    result = log.offset_of_max_timestamp() if timestamp is None else log.offset_for_timestamp(timestamp)
    if result.blocking_read is not None:
        result = result.blocking_read()
    assert result.blocking_read is None
    assert result.error is ErrorCode.NONE, result
    return result.found


def keeps_deleted_files(disk: Disk) -> bool:
    """Return whether deleted files wait for file.delete.delay.ms. A memory disk frees them immediately."""
    return not getattr(disk, "volatile", False)


class LogHarness:
    """A harness for one log on one disk."""

    def __init__(self, disk: Disk, clock: ManualClock, root: str) -> None:
        self.disk = disk
        self.clock = clock
        self.root = root
        self.directory = f"{root}/topic-0"
        self.config = LogConfig(segment_bytes=1 << 20)
        self._log: Log | None = None
        self._homes: list[LogDirectory] = []

    @property
    def log(self) -> Log:
        """The log, opened on first use."""
        if self._log is None:
            self.open()
        assert self._log is not None
        return self._log

    def configure(self, **settings: Any) -> LogHarness:
        """Change the log's config."""
        self.config = replace(self.config, **settings)
        if self._log is not None:
            self._log.update_config(self.config)
        return self

    def open(self, **options: Any) -> Log:
        """Open the log, by default as after a crash."""
        home = LogDirectory(self.root, self.disk, self.clock, max_open_files=options.pop("max_open_files", 16))
        self._homes.append(home)
        self._log = Log.open(self.directory, self.config, self.disk, self.clock, log_dir=home, **options)
        return self._log

    def begin(self, topic_id: bytes) -> Log:
        """Create a new log that has no files on disk yet."""
        home = LogDirectory(self.root, self.disk, self.clock)
        self._homes.append(home)
        self._log = Log.create_empty(self.directory, self.config, topic_id, home)
        return self._log

    def kill(self) -> None:
        """Abandon the log as a killed process would; written data stays in the files."""
        if self._log is not None:
            self._log.abandon()
        self._log = None

    def reopen(self, **options: Any) -> Log:
        """Reopen the log as after `kill -9`."""
        self.kill()
        return self.open(**options)

    def restart(self, **options: Any) -> Log:
        """Close the log cleanly and reopen it."""
        high_watermark = self.log.high_watermark
        start = self.log.log_start_offset
        self.log.close()
        return self.open(**{"clean": True, "high_watermark": high_watermark, "log_start_offset": start, **options})

    def stop(self) -> None:
        """Abandon the log and assert that no data file is left open."""
        self.kill()
        for home in self._homes:
            assert len(home.open_files) == 0, "data files are still open"

    # Actions.
    def append(
        self, data: Buffer | None = None, *, epoch: int = 0, origin: Any = "client", **options: Any
    ) -> AppendResult:
        """Append as leader and assert success."""
        result = self.try_append(batch() if data is None else data, epoch=epoch, origin=origin, **options)
        assert result.error is ErrorCode.NONE, result
        return result

    def try_append(self, data: Buffer, *, epoch: int = 0, origin: Any = "client", **options: Any) -> AppendResult:
        """Append as leader and return the result, even if it is an error."""
        return self.log.append_as_leader(data, epoch, now_ms=self.clock.time_ms(), origin=origin, **options)

    def fill(self, batches: int, *, size: int = 1000, epoch: int = 0) -> None:
        """Append `batches` one-record batches of `size` bytes each."""
        data = bytes(sized_batch(size, timestamp=self.clock.time_ms()))
        for _ in range(batches):
            self.append(bytearray(data), epoch=epoch)

    def follow(self, data: Buffer) -> AppendResult:
        """Append as follower and assert success."""
        result = self.log.append_as_follower(data)
        assert result.error is ErrorCode.NONE, result
        return result

    def commit(self) -> None:
        """Advance the high watermark to the log end."""
        self.log.update_high_watermark(self.log.log_end_offset)

    def read(self, offset: int, max_bytes: int = 1 << 20, **options: Any) -> ReadResult:
        """Read from the log, blocking on the disk if needed."""
        return read(self.log, offset, max_bytes, **options)

    def look_up(self, timestamp: int | None) -> TimestampOffset | None:
        """Look up an offset by timestamp in this log."""
        return look_up(self.log, timestamp)

    def read_all(self, start: int | None = None, max_bytes: int = 1 << 20) -> list[int]:
        """Return all record offsets from `start`, by default the log start offset."""
        offset = self.log.log_start_offset if start is None else start
        found: list[int] = []
        while True:
            result = self.read(offset, max_bytes)
            assert result.error is ErrorCode.NONE, result
            if not len(result.records):
                return found
            found += [o for o in offsets(result.records) if o >= offset]
            assert result.next_offset > offset
            offset = result.next_offset

    def names(self) -> list[str]:
        """List the files in the log's directory."""
        return self.disk.list(self.directory)

    def bytes_of(self, name: str) -> bytes:
        """Return the contents of a file in the log's directory."""
        return self.disk.read_file(f"{self.directory}/{name}")

    def overwrite(self, name: str, position: int, data: bytes) -> None:
        """Overwrite bytes of a file in the log's directory."""
        file = self.disk.open(f"{self.directory}/{name}")
        file.write_at(position, data)
        file.close()

    def cut(self, name: str, size: int) -> None:
        """Truncate a file in the log's directory."""
        file = self.disk.open(f"{self.directory}/{name}")
        file.truncate(size)
        file.close()

    def write(self, name: str, data: bytes) -> None:
        """Create or replace a file in the log's directory."""
        self.disk.write_file_atomically(f"{self.directory}/{name}", data)


def first_batch(data: Buffer) -> RecordBatch:
    return RecordBatch(data)
