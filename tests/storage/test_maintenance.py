"""Each background task reaches every log of every log directory, even if an earlier log needs nothing or fails."""

import errno

import pytest

from blumfeld.concurrency import budgets
from blumfeld.storage import coordinator_logs
from blumfeld.storage.directories import checkpoint
from blumfeld.storage.directories.strays import list_strays
from tests.storage.builders import batch
from tests.storage.manager_harness import ID_B, MINUTE_MS, InlineThread, all_offsets, fill, four_logs

DAY_MS = 24 * 60 * MINUTE_MS
END_OFFSETS = [{("t", 0): 2, ("t", 1): 3}, {("t", 2): 4, ("t", 3): 5}]


def checkpoints(harness, name):
    """Return the contents of a checkpoint file in each log directory."""
    return [checkpoint.decode_offsets(harness.disk.read_file(f"{root}/{name}")) for root in harness.roots]


def rolled_logs(harness, overrides=None):
    logs = four_logs(harness, overrides)
    for log in logs:
        log.roll()
    return logs


def run(harness, after_ms):
    """Advance the clock, and run the work that is due with all of its later steps."""
    steps = []
    harness.manager.maintenance.wake = steps.append
    harness.advance(after_ms)
    while steps:
        steps.pop(0)()


def test_each_log_is_flushed_after_its_own_flush_ms(jbod):
    logs = four_logs(jbod, {"flush.ms": "1000"})
    jbod.manager.update_topic_config("t", [0, 2], {"flush.ms": "5000"})
    jbod.advance(1000)
    assert [log.recovery_point for log in logs] == [0, 3, 0, 5]
    jbod.advance(4000)
    assert [log.recovery_point for log in logs] == [2, 3, 4, 5]


@pytest.mark.parametrize("logs_per_step", [1, 100])
def test_each_directory_checkpoints_its_own_logs(jbod, monkeypatch, logs_per_step):
    monkeypatch.setattr(budgets, "CHECKPOINT_LOGS", logs_per_step)
    for log in rolled_logs(jbod)[1::2]:
        log.advance_log_start_offset(log.partition)
    run(jbod, MINUTE_MS)
    assert checkpoints(jbod, checkpoint.HIGH_WATERMARKS) == END_OFFSETS
    assert checkpoints(jbod, checkpoint.RECOVERY_POINTS) == END_OFFSETS
    assert checkpoints(jbod, checkpoint.LOG_START_OFFSETS) == [{("t", 1): 1}, {("t", 3): 3}]


def test_cleaner_offsets_of_all_directories_survive_a_restart(jbod):
    jbod.manager.create("not-compacted", 0, ID_B)
    logs = rolled_logs(jbod, {"cleanup.policy": "compact"})
    run(jbod, MINUTE_MS)
    assert [all_offsets(log) for log in logs] == [[1], [2], [3], [4]]
    assert checkpoints(jbod, checkpoint.CLEANER_OFFSETS) == END_OFFSETS
    assert jbod.restart().maintenance.cleaner.checkpoints == END_OFFSETS[0] | END_OFFSETS[1]


def test_compaction_skips_only_the_log_that_is_being_moved(jbod):
    logs = rolled_logs(jbod, {"cleanup.policy": "compact"})
    jbod.manager.create_future(logs[0], jbod.manager.directories[1])
    run(jbod, MINUTE_MS)
    assert [all_offsets(log) for log in logs] == [[0, 1], [2], [3], [4]]


def test_compaction_continues_in_the_second_directory_if_the_first_is_unreadable(jbod):
    overrides = {"cleanup.policy": "compact", "max.compaction.lag.ms": "1000"}
    rolled_logs(jbod, overrides)
    jbod.executor = InlineThread()
    first, _ = jbod.restart().directories
    logs = four_logs(jbod, overrides)
    jbod.disk.inject(errno.EIO, "open", logs[0].segments[0].data.path)
    run(jbod, MINUTE_MS)
    assert first.offline
    assert [all_offsets(log) for log in logs[2:]] == [[3], [4]]


@pytest.mark.parametrize("restarts", [False, True])
def test_retention_deletes_the_files_of_every_expired_log(jbod, restarts):
    rolled_logs(jbod)
    if restarts:  # The timestamps must then be checked first.
        jbod.restart()
    logs = four_logs(jbod)
    jbod.manager.update_topic_config("t", [0], {"retention.ms": "-1"})
    run(jbod, 8 * DAY_MS)
    assert [log.log_start_offset for log in logs] == [0, 3, 4, 5]
    assert [log.size for log in logs] == [2000, 0, 0, 0]
    run(jbod, MINUTE_MS)
    assert [name for log in logs for name in jbod.disk.list(log.directory) if name.endswith(".deleted")] == []


@pytest.mark.parametrize(("unreadable", "start_offsets"), [(0, [0, 0, 4, 5]), (3, [2, 3, 0, 0])])
def test_failed_timestamp_check_stops_retention_only_in_its_directory(jbod, unreadable, start_offsets):
    rolled_logs(jbod)
    jbod.restart()
    logs = four_logs(jbod)
    jbod.disk.inject(errno.EIO, "open", logs[unreadable].segments[0].data.path)
    run(jbod, 8 * DAY_MS)
    assert jbod.manager.offline_directory_ids() == [logs[unreadable].log_dir.id]
    assert [log.log_start_offset for log in logs] == start_offsets


def test_stray_logs_expire_in_every_directory(jbod):
    for log in four_logs(jbod):
        log.update_high_watermark(1)
        log.truncate_to(1)
    assert [len(list_strays(jbod.disk, root)) for root in jbod.roots] == [2, 2]
    jbod.advance(8 * DAY_MS)
    assert [list_strays(jbod.disk, root) for root in jbod.roots] == [[], []]


def test_idle_producers_expire_in_every_log(jbod):
    logs, now_ms = four_logs(jbod), jbod.clock.time_ms()
    for log in logs[1:]:
        for producer_id in (7, 8):
            data = batch(producer_id=producer_id, producer_epoch=0, base_sequence=0)
            assert not log.append_as_leader(data, 1, now_ms=now_ms).error
    jbod.advance(DAY_MS)
    assert [log.producers.by_id for log in logs] == [{}] * 4


@pytest.mark.parametrize("noticed_by", ["read", "periodic check"])
def test_only_the_logs_whose_files_were_deleted_are_closed(jbod, noticed_by):
    logs = four_logs(jbod)
    for log in logs[1::2]:
        log.active.close_handles()
        jbod.disk.remove(log.active.data.path)
        if noticed_by == "read":
            assert log.read(0, 1000).error
    run(jbod, 0 if noticed_by == "read" else 5 * MINUTE_MS)
    assert list(jbod.manager.logs()) == logs[::2]
    assert jbod.manager.offline_directory_ids() == []


def test_every_coordinator_log_is_rolled_and_compacted_early(jbod, monkeypatch):
    monkeypatch.setattr(coordinator_logs, "MIN_HISTORY_BYTES", 2500)
    four_logs(jbod)
    logs = [jbod.manager.create("__consumer_offsets", index, ID_B, {"cleanup.policy": "compact"}) for index in range(3)]
    for count, log in enumerate(logs, 2):
        fill(log, count, clock=jbod.clock)
        log.update_high_watermark(count)
        log.flush()
    run(jbod, 0)
    assert [all_offsets(log) for log in logs] == [[0, 1], [2], [3]]


def test_unwritten_checkpoint_holds_up_deletions_only_in_its_directory(jbod, monkeypatch):
    logs = rolled_logs(jbod)
    monkeypatch.setattr(jbod.manager.directories[1], "write_checkpoint", lambda *_: None)
    run(jbod, 8 * DAY_MS)
    assert [log.size for log in logs] == [0, 0, 4000, 5000]


def test_compaction_continues_with_its_backlog_after_the_next_log_is_deleted(jbod):
    logs = rolled_logs(jbod, {"cleanup.policy": "compact"})
    cleaner = jbod.manager.maintenance.cleaner
    jbod.advance()
    assert cleaner.is_cleaning(logs[0])
    jbod.manager.delete("t", 1)
    for _ in range(12):
        cleaner.poll([], jbod.clock.time_ms())  # A new search would find nothing.
    assert [all_offsets(log) for log in logs[2:]] == [[3], [4]]
