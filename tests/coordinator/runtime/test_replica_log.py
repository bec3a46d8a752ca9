"""A coordinator's log on a real replica: blocking reads, flushes and replica removal."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable

import pytest

from blumfeld.coordinator.runtime.replica_log import ReplicaLog
from blumfeld.protocol.batch import RecordBatch
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.internal_topics import OFFSETS_TOPIC
from blumfeld.protocol.records import Record, build_batch
from blumfeld.storage.log.log_config import LogConfig
from blumfeld.storage.log.results import ReadResult
from blumfeld.storage.log.unified_log import Log
from tests.coordinator.brokers import Brokers

Make = Callable[..., Brokers]
BATCH = build_batch([Record(0, 0, b"key", b"value")])


def log_of(brokers: Brokers) -> ReplicaLog:
    return ReplicaLog(brokers.world[1].replicas, brokers.world[1].partition(0, OFFSETS_TOPIC), brokers.world.clock)


async def test_appended_batch_is_read_back(make_brokers: Make) -> None:
    log = log_of(make_brokers())
    appended = log.append(BATCH, 7)
    assert (appended.error, appended.base_offset) == (ErrorCode.NONE, 0)
    log.notify_waiters()
    assert (log.log_start_offset, log.log_end_offset, log.high_watermark) == (0, 1, 1)
    assert RecordBatch(await log.read(0, 1_000)).record_count == 1
    assert len(await log.read(1, 1_000)) == 0
    with pytest.raises(OSError, match="OFFSET_OUT_OF_RANGE"):
        await log.read(5, 1_000)


async def test_a_read_that_would_block_happens_in_a_thread(make_brokers: Make, monkeypatch: pytest.MonkeyPatch) -> None:
    brokers = make_brokers()
    log = log_of(brokers)
    log.append(BATCH, 7)
    partition = brokers.world[1].partition(0, OFFSETS_TOPIC)
    warm = partition.log.read(0, 1_000)
    threads = []

    def cold() -> ReadResult:
        threads.append(threading.current_thread())
        return warm

    monkeypatch.setattr(Log, "read", lambda *_: ReadResult(blocking_read=cold))  # memory disks never block
    assert bytes(await log.read(0, 1_000)) == bytes(warm.records)
    assert threads != [threading.main_thread()]


async def test_a_read_that_compaction_overtook_is_repeated(make_brokers: Make, monkeypatch: pytest.MonkeyPatch) -> None:
    log = log_of(make_brokers())
    results = [ReadResult(), ReadResult(BATCH)]
    monkeypatch.setattr(Log, "read", lambda *_: ReadResult(blocking_read=lambda: results.pop(0)))
    assert bytes(await log.read(0, 1_000)) == bytes(BATCH)


@pytest.mark.parametrize("error", [None, OSError(5, "Input/output error")])
@pytest.mark.parametrize("is_inherited", [False, True])
async def test_records_are_committed_when_a_thread_has_flushed_them(
    make_brokers: Make, error: OSError | None, is_inherited: bool
) -> None:
    brokers = make_brokers()
    log, partition, seen = log_of(brokers), brokers.world[1].partition(0, OFFSETS_TOPIC), []
    log.watch(lambda: seen.append(log.high_watermark))
    if is_inherited:
        log.append(BATCH, 7)
    partition.log.update_config(LogConfig(flush_messages=1))
    if not is_inherited:
        log.append(BATCH, 7)
    assert (partition.high_watermark, log.high_watermark, partition.log.recovery_point) == (1, 0, 0)
    brokers.world[1].logs.flush(error=error)
    await asyncio.wait([partition.flush])
    assert seen == [0 if error else 1]
    assert brokers.world[1].logs.flushes == []


async def test_an_append_starts_the_flush_that_it_makes_due(make_brokers: Make) -> None:
    brokers = make_brokers()
    log = log_of(brokers)
    brokers.world[1].partition(0, OFFSETS_TOPIC).log.update_config(LogConfig(flush_messages=2))
    for flushes in (0, 1):
        log.append(BATCH, 7)
        assert len(brokers.world[1].logs.flushes) == flushes


async def test_removed_replica_rejects_appends_and_reads(make_brokers: Make) -> None:
    brokers = make_brokers()
    log = log_of(brokers)
    log.watch(lambda: None)
    brokers.world.delete_topic(OFFSETS_TOPIC)
    assert log.append(BATCH, 7).error is ErrorCode.NOT_LEADER_OR_FOLLOWER
    log.notify_waiters()
    with pytest.raises(OSError, match="was removed"):
        await log.read(0, 1_000)
    log.close()
