"""Reads the internal logs of a stopped Apache Kafka broker."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from blumfeld.protocol.batch import iterate_batches
from blumfeld.protocol.records import read_records
from tests.protocol.golden.log_records import METADATA, OFFSETS, TRANSACTIONS, LogRecord


def read_internal_logs(data: Path) -> Iterator[LogRecord]:
    """Yield every record of the internal logs and metadata snapshots, including control records."""
    for log in (METADATA, OFFSETS, TRANSACTIONS):
        for file in sorted(data.glob(f"{log}-*/*")):
            if file.suffix in (".log", ".checkpoint"):
                yield from _records(log, file.read_bytes())


def _records(log: str, segment: bytes) -> Iterator[LogRecord]:
    for batch in iterate_batches(segment, torn_tail=True):
        for record in read_records(batch):
            yield LogRecord(log, batch.is_control, record.key, record.value)
