"""The logs of coordinators roll and shrink early, and no periodic job stalls when the clock is set back."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from blumfeld.env.faulty_disk import FaultyDisk
from blumfeld.protocol.batch import iterate_batches, set_offset_and_epoch
from blumfeld.protocol.records import ControlType, Record, build_batch, control_batch, read_records
from blumfeld.storage.coordinator_logs import MIN_HISTORY_BYTES
from blumfeld.storage.log import flush
from tests.storage.builders import read
from tests.storage.manager_harness import ID_A, MINUTE_MS, LogManagerHarness

OFFSETS, TRANSACTIONS, SHARES = "__consumer_offsets", "__transaction_state", "__share_group_state"
COMPACTED = {"cleanup.policy": "compact", "segment.bytes": str(100 << 20)}
PRUNED = {"cleanup.policy": "delete", "retention.ms": "-1", "segment.bytes": str(100 << 20)}
VALUE = bytes(100_000)
DAY_MS = 86_400_000


@pytest.fixture
def broker(disk, clock, tmp_path):
    broker = LogManagerHarness(disk, clock, f"{tmp_path}/a")
    yield broker
    broker.release()


def append(log, batch, *, commit=True):
    """Append as a follower, which has no coordinator that could shorten its log."""
    set_offset_and_epoch(batch := bytearray(batch), log.log_end_offset, 1)
    assert not log.append_as_follower(batch).error
    if commit:
        log.update_high_watermark(log.log_end_offset)


def put(log, key, value=VALUE, *, commit=True, **options):
    append(log, build_batch([Record(0, log.log_dir.clock.time_ms(), key, value)], **options), commit=commit)


def write_history(log, key=b"busy", **options):
    for _ in range(MIN_HISTORY_BYTES // len(VALUE) + 1):
        put(log, key, **options)


def end_transaction(log, producer_id, kind):
    now_ms, producer = log.log_dir.clock.time_ms(), {"producer_id": producer_id, "producer_epoch": 0}
    controls = [(kind, bytes(6))]
    append(
        log, control_batch(controls, base_offset=0, timestamp=now_ms, leader_epoch=1, transactional=True, **producer)
    )


def contents(log):
    """Return the key of each record, and "marker" for each transaction marker."""
    found, offset = [], log.log_start_offset
    while batches := list(iterate_batches(read(log, offset).records)):
        found += ["marker" if batch.is_control else record.key for batch in batches for record in read_records(batch)]
        offset = batches[-1].next_offset
    return found


def idle(broker, seconds=3):
    """Let time pass, and continue each compaction as the event loop would."""
    woken = []
    broker.manager.maintenance.wake = woken.append
    for _ in range(seconds):
        broker.advance(1_000)
        while woken:
            woken.pop(0)()


@pytest.mark.parametrize("topic", [OFFSETS, TRANSACTIONS])
def test_all_idle_partitions_are_compacted_at_once_despite_the_backoff(broker, topic):
    logs = [broker.manager.create(topic, partition, ID_A, COMPACTED) for partition in range(5)]
    idle(broker)
    for log in logs:
        put(log, b"quiet")
        write_history(log)
    idle(broker, 2)
    assert [contents(log) for log in logs] == [[b"quiet", b"busy"]] * 5
    assert contents(broker.kill().create(topic, 0, ID_A, COMPACTED)) == [b"quiet", b"busy"]


@pytest.mark.parametrize(
    ("topic", "config"),
    [("prices", COMPACTED), (OFFSETS, {**COMPACTED, "cleanup.policy": "compact,delete", "retention.ms": "900000"})],
)
def test_other_topics_and_logs_with_retention_do_not_roll_early(broker, topic, config):
    log = broker.manager.create(topic, 0, ID_A, config)
    write_history(log)
    idle(broker)
    assert len(log.segments) == 1


def test_log_rolls_only_when_the_active_segment_exceeds_both_the_minimum_and_the_live_state(broker):
    log = broker.manager.create(OFFSETS, 0, ID_A, COMPACTED)
    for number in range(10):
        put(log, b"%d" % number)
    idle(broker)
    assert len(log.segments) == 1
    for number in range(10, 20):
        put(log, b"%d" % number)
    idle(broker)
    write_history(log)
    idle(broker)
    assert log.active.base_offset == 20
    write_history(log)
    idle(broker)
    assert len(contents(log)) == 21


def test_uncommitted_records_supersede_nothing(broker):
    log = broker.manager.create(OFFSETS, 0, ID_A, COMPACTED)
    put(log, b"busy")
    write_history(log, commit=False)
    idle(broker)
    assert len(contents(log)) == log.log_end_offset
    log.update_high_watermark(log.log_end_offset)
    idle(broker, 1)
    assert contents(log) == [b"busy"]


@pytest.mark.parametrize(("kind", "survivor"), [(ControlType.COMMIT, 1), (ControlType.ABORT, 0)])
def test_open_transaction_holds_up_compaction_until_it_ends(broker, kind, survivor):
    log = broker.manager.create(OFFSETS, 0, ID_A, COMPACTED)
    put(log, b"quiet")
    put(log, b"quiet", producer_id=7, producer_epoch=0, transactional=True)
    write_history(log)
    idle(broker)
    assert len(contents(log)) == log.log_end_offset
    end_transaction(log, 7, kind)
    idle(broker, 1)
    assert contents(log) == [b"quiet", b"busy", "marker"]
    assert next(r.offset for b in iterate_batches(read(log, 0).records) for r in read_records(b)) == survivor


def test_tombstones_and_markers_stay_while_a_replica_is_out_of_sync(broker):
    log = broker.manager.create(OFFSETS, 0, ID_A, COMPACTED)
    replicas = broker.manager.maintenance.replicas = SimpleNamespace(is_leader_log=lambda _: False)
    put(log, b"deleted", producer_id=7, producer_epoch=0, transactional=True)
    end_transaction(log, 7, ControlType.COMMIT)
    put(log, b"deleted", None)
    for is_in_sync in (False, False, False, False, True):
        replicas.has_full_isr = lambda _, is_in_sync=is_in_sync: is_in_sync
        broker.advance(DAY_MS + 1)
        write_history(log)
        idle(broker)
        assert contents(log) == ([b"busy"] if is_in_sync else ["marker", b"deleted", b"busy"])


def test_share_state_is_never_compacted_and_its_pruned_segments_are_deleted_early(broker):
    log = broker.manager.create(SHARES, 0, ID_A, PRUNED)
    write_history(log)
    idle(broker)
    assert len(contents(log)) == log.log_end_offset
    put(log, b"snapshot")
    log.advance_log_start_offset(log.log_end_offset - 1)
    idle(broker)
    assert log.size < 2 * len(VALUE)
    assert contents(broker.kill().create(SHARES, 0, ID_A, PRUNED)) == [b"snapshot"]


@pytest.mark.parametrize("polls", range(4))
@pytest.mark.parametrize("seed", range(3))
def test_power_failure_after_pruning_keeps_the_old_or_the_new_snapshot(clock, seed, polls):
    disk = FaultyDisk(seed, clock=clock)
    broker = LogManagerHarness(disk, clock, "/a")
    log = broker.manager.create(SHARES, 0, ID_A, PRUNED)
    put(log, b"snapshot", b"old")
    write_history(log)
    idle(broker)
    put(log, b"snapshot", b"new")
    log.advance_log_start_offset(log.log_end_offset - 1)
    log.flush(0)  # Like the flush after a roll, this updates the log's record without syncing the active segment.
    for _ in range(polls):
        put(log, b"update", b"")
        broker.advance(MINUTE_MS)
    disk.crash()
    assert b"snapshot" in contents(LogManagerHarness(disk, clock, "/a").manager.create(SHARES, 0, ID_A, PRUNED))


def test_checkpoint_omits_pruning_until_the_snapshots_are_flushed(broker):
    log = broker.manager.create(SHARES, 0, ID_A, PRUNED)
    put(log, b"snapshot", b"old")
    put(log, b"snapshot", b"new")
    log.advance_log_start_offset(1)
    assert dict(log.log_dir.checkpoint_recovery([log]))["log-start-offset-checkpoint"] == {}
    log.flush()
    assert dict(log.log_dir.checkpoint_recovery([log]))["log-start-offset-checkpoint"] == {(SHARES, 0): 1}


def test_pruned_segments_are_deleted_although_the_log_is_never_flushed_to_its_end(broker, monkeypatch):
    log = broker.manager.create(SHARES, 0, ID_A, PRUNED)
    write_history(log)
    idle(broker)
    monkeypatch.setattr(flush, "_sync_segment", lambda *_: put(log, b"update", b""))
    put(log, b"snapshot", b"new")
    log.advance_log_start_offset(log.log_end_offset - 1)
    idle(broker)
    assert log.recovery_point < log.log_end_offset
    assert len(log.segments) == 1


def test_no_periodic_job_stalls_after_the_clock_is_set_back(broker, clock):
    broker.properties["producer.id.expiration.ms"] = "1000"
    small = {"internal.segment.bytes": str(3 * len(VALUE))}
    compacted = broker.manager.create("compacted", 0, ID_A, {"cleanup.policy": "compact", **small})
    retained = broker.manager.create("retained", 0, ID_A, {"retention.bytes": "1", **small})
    flushed = broker.manager.create("flushed", 0, ID_A, {"flush.ms": "5000"})
    deleted = broker.manager.create("deleted", 0, ID_A, {"cleanup.policy": "compact", **small})
    real_ms = clock.time_ms()
    write_history(deleted)
    clock.advance(ms=DAY_MS)
    idle(broker)
    put(flushed, b"key")
    assert deleted.log_dir.next_due_ms() is not None or deleted.log_dir.disk_is_memory

    clock.set_wall(real_ms)
    write_history(compacted)
    write_history(retained)
    append(retained, build_batch([Record(0, real_ms, b"key", b"")], producer_id=3, producer_epoch=0, base_sequence=0))
    idle(broker, seconds=15)  # log.cleaner.backoff.ms
    broker.advance(10 * MINUTE_MS)

    done = {
        "compaction": len(contents(compacted)) < compacted.log_end_offset,
        "retention": retained.log_start_offset > 0,
        "flush": flushed.recovery_point == flushed.log_end_offset,
        "file deletion": not any(name.endswith(".deleted") for name in broker.disk.list(deleted.directory)),
        "producer expiry": not retained.producers.by_id,
        "high watermarks": f"compacted 0 {compacted.log_end_offset}" in broker.file("replication-offset-checkpoint"),
        "recovery points": "compacted 0 " in broker.file("recovery-point-offset-checkpoint"),
    }
    assert [job for job in done if not done[job]] == []
