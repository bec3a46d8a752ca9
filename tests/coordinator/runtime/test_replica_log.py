"""A coordinator's log on a real replica: blocking reads, flushes and replica removal."""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import Any

import pytest

from blumfeld.cluster.replica.partition import Partition
from blumfeld.coordinator.group.group_coordinator import OFFSETS_TOPIC
from blumfeld.coordinator.runtime.replica_log import ReplicaLog
from blumfeld.protocol.batch import RecordBatch
from blumfeld.protocol.errors import ErrorCode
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


async def test_flush_policy_is_applied(make_brokers: Make, monkeypatch: pytest.MonkeyPatch) -> None:
    append = Partition.append_as_leader
    flushed: list[int] = []

    def append_and_ask_for_flush(*args: Any, **kwargs: Any) -> Any:
        result = append(*args, **kwargs)
        result.must_flush = True
        return result

    monkeypatch.setattr(Partition, "append_as_leader", append_and_ask_for_flush)  # as flush.messages=1 does
    monkeypatch.setattr(Log, "flush", lambda _, up_to: flushed.append(up_to))
    assert log_of(make_brokers()).append(BATCH, 7).error is ErrorCode.NONE
    assert flushed == [1]


async def test_failed_flush_gives_a_storage_error(make_brokers: Make, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(log: Log, up_to: int) -> int:
        raise OSError(5, "Input/output error")

    brokers = make_brokers()
    partition = brokers.world[1].partition(0, OFFSETS_TOPIC)
    partition.log.update_config(LogConfig(flush_messages=1))
    monkeypatch.setattr(Log, "flush", fail)
    assert log_of(brokers).append(BATCH, 7).error is ErrorCode.KAFKA_STORAGE_ERROR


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
