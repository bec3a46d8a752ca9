"""Measures the CPU time of record validation, compaction, crash recovery and timestamp lookup.

All records have a 10-byte key and a 100-byte value. Each figure is the lowest process CPU time of three runs on an
in-memory disk. Set BLUMFELD_KERNEL=interpreted to measure the interpreted kernel.
"""

from __future__ import annotations

import argparse
import random
import time
from collections.abc import Callable
from typing import Any

from bench import lines
from bench.compaction import CLOCK, compact
from bench.lines import print_result
from blumfeld.env.memory_disk import MemoryDisk
from blumfeld.protocol.compression import Codec
from blumfeld.protocol.records import Record, build_batch
from blumfeld.storage.log.log_config import LogConfig
from blumfeld.storage.log.unified_log import Log

_RUNS = 3


def batches(records: int, per_batch: int, codec: Codec = Codec.NONE) -> list[bytes]:
    """Build the batches of an idempotent producer, with ten records per key on average."""
    rng, now_ms = random.Random(1), CLOCK.time_ms()
    return [
        build_batch(
            [
                Record(
                    n, now_ms + n // 10, b"%010d" % rng.randrange(records // 10), rng.randbytes(25).hex().encode() * 2
                )
                for n in range(per_batch)
            ],
            codec=codec,
            producer_id=1,
            producer_epoch=0,
            base_sequence=first,
        )
        for first in range(0, records, per_batch)
    ]


def filled(data: list[bytes], **settings: Any) -> Log:
    """Return a new log that contains the batches."""
    log = Log.open("/bench/t-0", LogConfig(**settings), MemoryDisk(), CLOCK)
    now_ms = CLOCK.time_ms()
    for batch in data:
        assert not log.append_as_leader(batch, 0, now_ms=now_ms).error
    log.update_high_watermark(log.log_end_offset)
    return log


def cpu_seconds(work: Callable[[], object]) -> float:
    """Return the lowest CPU time of several calls."""
    return lines.timed(work, _RUNS)


def compaction_seconds(data: list[bytes]) -> float:
    """Return the CPU time of one compaction round over the batches."""
    log = filled(data, cleanup_policy=("compact",))
    log.roll()
    return compact(log)[1]


def look_up_last(log: Log) -> None:
    """Find the record with the largest timestamp."""
    result = log.offset_of_max_timestamp()
    assert (result.blocking_read() if result.blocking_read else result).found


def main() -> int:
    argparse.ArgumentParser(prog="python -m bench kernel", description=__doc__).parse_args()
    lines.timer = time.process_time

    def report(name: str, seconds: float, records: int) -> None:
        print_result(name, seconds / records * 1e9, "ns/record")

    for records, per_batch, codec in ((30_000, 1, Codec.NONE), (100_000, 100, Codec.NONE), (100_000, 100, Codec.LZ4)):
        data = batches(records, per_batch, codec)
        shape = f"{per_batch} per batch, {codec.name.lower()}"
        report(f"append, {shape}", cpu_seconds(lambda data=data: filled(data)), records)
        if hasattr(LogConfig, "validate_records"):
            report(
                f"append unvalidated, {shape}",
                cpu_seconds(lambda data=data: filled(data, validate_records=False)),
                records,
            )
        report(f"compaction, {shape}", min(compaction_seconds(data) for _ in range(_RUNS)), records)
        if per_batch == 1:
            log = filled(data)
            log.abandon()
            seconds = cpu_seconds(
                lambda log=log: Log.open(log.directory, log.config, log.log_dir.disk, CLOCK).abandon()
            )
            report(f"crash recovery, {shape}", seconds, records)
    log = filled(batches(8_000, 8_000))
    report("timestamp lookup in one batch", cpu_seconds(lambda: look_up_last(log)), 8_000)
    return 0
