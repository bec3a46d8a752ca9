"""Batches whose header has no max timestamp, as sarama up to 1.45.0 sends them."""

from __future__ import annotations

import pytest

from blumfeld.protocol.batch import RecordBatch, set_max_timestamp
from blumfeld.protocol.compression import Codec
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.records import Record, build_batch
from blumfeld.storage.log import max_timestamps, retention
from blumfeld.storage.log.log_config import LogConfig
from tests.storage.builders import NOW, look_up
from tests.storage.manager_harness import ID_A, LogManagerHarness

DAY_MS = 86_400_000
IDEMPOTENT = {"producer_id": 7, "producer_epoch": 0, "base_sequence": 0}


def timed(*timestamps, header=None, base_offset=0, **options):
    records = [Record(base_offset + i, timestamp, b"k", b"v") for i, timestamp in enumerate(timestamps)]
    data = bytearray(build_batch(records, base_offset=base_offset, **options))
    if header is not None:
        set_max_timestamp(data, header)
    return data


@pytest.mark.parametrize("header", [-1, 0])
@pytest.mark.parametrize("codec", [Codec.NONE, Codec.GZIP])
def test_the_leader_corrects_the_header(log_harness, codec, header):
    log_harness.append(timed(NOW, NOW + 20, NOW + 10, header=header, codec=codec))
    log_harness.commit()
    stored = RecordBatch(log_harness.bytes_of(f"{0:020}.log"))
    assert (stored.max_timestamp, stored.is_valid_crc()) == (NOW + 20, True)
    assert log_harness.look_up(NOW + 1).offset == log_harness.look_up(None).offset == 1


def test_records_without_timestamps_are_accepted(log_harness):
    log_harness.append(timed(-1, -1))
    assert log_harness.log.active.max_timestamp == -1


def test_an_unset_header_does_not_hide_a_timestamp_in_the_future(log_harness):
    log_harness.configure(message_timestamp_after_max_ms=1000)
    now = log_harness.clock.time_ms()
    assert log_harness.try_append(timed(now, now + DAY_MS, header=-1)).error is ErrorCode.INVALID_TIMESTAMP


@pytest.mark.parametrize("stored_by", ["leader", "earlier release"])
def test_an_idempotent_retry_is_written_once(log_harness, stored_by):
    now = log_harness.clock.time_ms()
    (log_harness.append if stored_by == "leader" else log_harness.follow)(timed(now, header=-1, **IDEMPOTENT))
    log = log_harness.restart()
    assert log.expire_producers(now + 1000) == 0
    assert log_harness.append(timed(now, header=-1, **IDEMPOTENT)).duplicate
    assert log.expire_producers(now + 2 * DAY_MS) == 1


@pytest.mark.parametrize("then", ["nothing", "restart", "reopen"])
def test_a_follower_indexes_replicated_batches_by_their_records(log_harness, then):
    log_harness.follow(timed(NOW, NOW + 20, header=-1))
    log_harness.follow(timed(NOW + 30, header=-1, base_offset=2))
    if then != "nothing":
        getattr(log_harness, then)()
    assert log_harness.look_up(NOW + 21).offset == 2
    log_harness.log.truncate_to(2)
    assert log_harness.log.active.max_timestamp == NOW + 20


@pytest.mark.parametrize("stop", ["restart", "kill"])
def test_time_indexes_of_an_earlier_release_are_rebuilt(disk, clock, tmp_path, monkeypatch, stop):
    manager_harness = LogManagerHarness(disk, clock, str(tmp_path))
    now = clock.time_ms()
    with monkeypatch.context() as earlier_release:
        earlier_release.setattr(max_timestamps, "is_unset", lambda *_: False)
        log = manager_harness.manager.create("t", 0, ID_A)
        log.append_as_leader(timed(now - 30 * DAY_MS), 0, now_ms=now)
        log.append_as_follower(timed(now - 12_000, header=-1, base_offset=1, leader_epoch=0))
        log.roll()
        log.update_high_watermark(2)
        manager_harness.restart()
        assert look_up(manager_harness.manager.create("t", 0, ID_A), now - DAY_MS) is None
    disk.remove(f"{tmp_path}/{max_timestamps.MARKER}")
    for _ in range(2):
        log = getattr(manager_harness, stop)().create("t", 0, ID_A)
        retention.apply(log, now)
        assert log.log_start_offset == 0
        assert look_up(log, now - DAY_MS).offset == 1
    retention.apply(log, now + 8 * DAY_MS)
    assert log.log_start_offset == 2
    manager_harness.release()


def test_upgrade_rebuilds_the_time_indexes_of_later_logs_and_segments(manager_harness, monkeypatch):
    with monkeypatch.context() as earlier_release:
        earlier_release.setattr(max_timestamps, "is_unset", lambda *_: False)
        for partition in range(2):
            log = manager_harness.manager.create("t", partition, ID_A)
            log.append_as_follower(timed(NOW))
            log.roll()
            log.append_as_follower(timed(NOW, base_offset=1))
            log.append_as_follower(timed(NOW + 10 + partition, header=-1, base_offset=2))
            log.roll()
        manager_harness.manager.close(1)
    manager_harness.disk.remove(f"{manager_harness.roots[0]}/{max_timestamps.MARKER}")
    assert [log.segments[1].max_timestamp for log in manager_harness.open().logs()] == [NOW + 10, NOW + 11]


def test_undecodable_batch_without_a_max_timestamp_has_its_base_timestamp():
    data = timed(NOW, NOW + 20, header=-1, codec=Codec.GZIP)
    data[-20:] = bytes(20)
    assert max_timestamps.of_batch(RecordBatch(data), LogConfig()) == NOW
