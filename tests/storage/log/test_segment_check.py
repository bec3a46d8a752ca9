"""Retention checks, flushes and rolls notice when another program has changed a segment file."""

import errno
import os
import shutil
from pathlib import Path

import pytest

from blumfeld.env.disk import RealDisk
from blumfeld.env.real_file import RealFile
from blumfeld.protocol.errors import ErrorCode
from blumfeld.storage.errors import CorruptLog, IncompleteLog
from blumfeld.storage.log import segment_check
from tests.storage.builders import read, sized_batch
from tests.storage.manager_harness import ID_A, ID_B, MINUTE_MS, LogManagerHarness, ManualExecutor, all_offsets, fill


@pytest.fixture
def harness(clock, tmp_path):
    harness = LogManagerHarness(RealDisk(), clock, f"{tmp_path}/a", f"{tmp_path}/b")
    yield harness
    harness.release()


def filled(harness, topic="t", topic_id=ID_A, overrides=None):
    log = harness.manager.create(topic, 0, topic_id, overrides)
    fill(log, clock=harness.clock)
    return log


def replace_with_a_copy(path):
    shutil.copy(path, f"{path}.copy")
    os.replace(f"{path}.copy", path)


CHANGES = {
    "emptied": lambda path: os.truncate(path, 0),
    "deleted": os.remove,
    "replaced": replace_with_a_copy,
}


@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.parametrize("is_written_afterwards", [False, True])
@pytest.mark.parametrize("trigger", ["retention", "flush", "roll"])
def test_changed_log_is_closed_and_other_logs_continue(harness, caplog, change, is_written_afterwards, trigger):
    log, *others = [filled(harness), filled(harness, "u", ID_B), filled(harness, "v", ID_B)]
    path = log.active.data.path
    CHANGES[change](path)
    if is_written_afterwards:  # This restores the size of an emptied file.
        fill(log, clock=harness.clock)
    if trigger == "flush":
        with pytest.raises(OSError, match="Another program has changed"):
            log.flush()
        assert log.recovery_point == 0
    elif trigger == "roll":
        log.roll()
    harness.advance(5 * MINUTE_MS if trigger == "retention" else 0)
    harness.advance()
    assert list(harness.manager.logs()) == others
    assert len([message for message in caplog.messages if path in message]) == 1
    with pytest.raises(IncompleteLog):
        harness.manager.create("t", 0, ID_A)


@pytest.mark.parametrize("change", ["emptied", "deleted"])
def test_loss_of_unflushed_records_is_remembered_after_a_kill(harness, change):
    CHANGES[change](filled(harness).active.data.path)
    harness.advance(5 * MINUTE_MS)
    harness.advance()
    with pytest.raises(CorruptLog):
        harness.kill().create("t", 0, ID_A)


def test_accepting_the_loss_keeps_the_records_before_the_truncation(harness):
    os.truncate(filled(harness).active.data.path, 2500)
    harness.advance(5 * MINUTE_MS)
    harness.advance()
    harness.manager.damaged.accept_loss("t", 0)
    assert all_offsets(harness.manager.create("t", 0, ID_A)) == [0, 1]


def test_future_log_is_kept_as_a_stray_log(harness):
    log = filled(harness)
    future = harness.manager.create_future(log, harness.manager.directories[1])
    future.append_as_follower(read(log, 0).records)
    os.remove(log.active.data.path)
    harness.advance(5 * MINUTE_MS)
    harness.advance()
    assert [file.stat().st_size for file in Path(harness.roots[1]).glob("*-stray/*.log")] == [3000]


@pytest.mark.parametrize("preallocate", ["false", "true"])
def test_changes_by_the_broker_are_not_reported(harness, caplog, preallocate):
    harness.executor = executor = ManualExecutor()
    truncated, rolled, deleted, closed = (filled(harness, name, ID_A, {"preallocate": preallocate}) for name in "abcd")
    harness.manager.create("empty", 0, ID_B)
    harness.advance(5 * MINUTE_MS)  # The check is queued with the current active segments.
    truncated.truncate_to(1)
    rolled.roll()
    rolled.truncate_to(0)
    harness.manager.delete(deleted.topic, 0)
    closed.active.close_handles()
    executor.run()
    harness.advance()
    assert [log.topic for log in harness.manager.logs()] == ["a", "b", "d", "empty"]
    assert "Another program" not in caplog.text


@pytest.mark.parametrize("access", ["append", "read"])
def test_deleted_segment_that_is_not_open_leaves_the_directory_online(harness, access):
    log, *others = [filled(harness), filled(harness, "u", ID_B), filled(harness, "v", ID_B)]
    log.active.close_handles()
    os.remove(log.active.data.path)
    if access == "append":
        now_ms = harness.clock.time_ms()
        result = log.append_as_leader(bytes(sized_batch(1000, timestamp=now_ms)), 1, now_ms=now_ms)
    else:
        result = log.read(0, 1 << 20)
    assert result.error is ErrorCode.KAFKA_STORAGE_ERROR
    harness.advance()
    assert list(harness.manager.logs()) == others
    assert isinstance(harness.manager.damaged.damage_of("t", 0), IncompleteLog)


def test_unmounted_directory_goes_offline_and_is_not_written(harness):
    """A partition's only replica would otherwise continue with an empty log in the mount point."""
    log_dir = filled(harness).log_dir
    harness.advance(MINUTE_MS)
    os.rename(log_dir.path, f"{log_dir.path}.unmounted")
    os.mkdir(log_dir.path)
    harness.advance(5 * MINUTE_MS)
    harness.advance()
    assert log_dir.offline
    assert os.listdir(log_dir.path) == []


def test_error_from_a_concurrent_deletion_is_not_reported(harness, monkeypatch):
    """NFS reports a stale handle, and Windows a denied access, for a file that the broker has just removed."""
    log = filled(harness)

    def delete_and_fail(file, path):
        harness.manager.delete("t", 0)
        raise OSError(errno.ESTALE, "Stale file handle", path)

    monkeypatch.setattr(RealFile, "size_at", delete_and_fail)
    harness.advance(5 * MINUTE_MS)
    assert log.deleted
    assert not log.log_dir.offline


@pytest.mark.parametrize("deleted", ["segment", "log"])
def test_late_check_ignores_a_file_that_the_broker_has_deleted(harness, deleted):
    log = filled(harness)
    log.roll()
    fill(log, clock=harness.clock)
    segment = log.active
    if deleted == "segment":
        log.truncate_to(1)
    else:
        harness.manager.delete("t", 0)
    segment.close_handles()
    Path(segment.data.path).unlink(missing_ok=True)  # The broker removes the renamed file later.
    segment_check.check(log, segment)  # Raises if it reports the file.


def test_flush_checks_every_unflushed_segment(harness):
    harness.executor = ManualExecutor()
    log = filled(harness)
    log.roll()
    fill(log, clock=harness.clock)
    os.truncate(log.active.data.path, 0)
    with pytest.raises(OSError, match="Another program has changed"):
        log.flush()
