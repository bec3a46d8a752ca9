"""Logs that have lost records are tracked separately, in whichever log directory they are."""

import pytest

from blumfeld.storage.directories import checkpoint
from blumfeld.storage.directories.strays import list_strays
from tests.storage.manager_harness import ID_A, LogManagerHarness, all_offsets, fill, four_logs


def lose_last_record(disk, log):
    path = log.active.data.path
    disk.write_file_atomically(path, disk.read_file(path)[:-1000])


def lose_directory(disk, log):
    disk.remove_tree(log.directory)


@pytest.mark.parametrize(("lose", "message"), [(lose_last_record, "ends at offset"), (lose_directory, "is missing")])
def test_every_damaged_log_is_reported_with_its_former_end_offset(jbod, lose, message):
    _, *lost = four_logs(jbod)
    jbod.manager.close(1)
    for log in lost:
        lose(jbod.disk, log)
    damaged = jbod.open().damaged
    for log in lost:
        assert f"{log.directory} {message}" in str(damaged.damage_of("t", log.partition))
    assert [damaged.lost_end_offset("t", partition) for partition in range(4)] == [-1, 3, 4, 5]
    assert [damaged.had_records("t", partition) for partition in range(4)] == [False, True, True, True]

    damaged = jbod.restart().damaged  # The checkpoints must still show each loss.
    assert [stored.partition for stored in damaged.stored(None)] == [1, 2, 3]
    damaged.accept_loss("t", 2)
    assert [stored.partition for stored in damaged.stored(None)] == [1, 3]


@pytest.mark.parametrize("has_intact_copy", [False, True])
def test_one_copy_of_a_partition_is_served_and_all_others_are_kept(jbod, has_intact_copy):
    harness = LogManagerHarness(jbod.disk, jbod.clock, "/a", "/b", "/c")
    log = harness.manager.create("t", 0, ID_A)
    fill(log, 3, clock=harness.clock)
    harness.manager.close(1)
    data = harness.disk.read_file(log.active.data.path)
    for root in ("/b", "/c"):
        harness.disk.make_directories(f"{root}/t-0")
        harness.disk.write_file_atomically(f"{root}/t-0/{0:020}.log", data[:-10])
    if not has_intact_copy:
        lose_last_record(harness.disk, log)
    manager = harness.open()
    if not has_intact_copy:
        manager.damaged.accept_loss("t", 0)
        assert manager.damaged.stored(None) == []
    assert all_offsets(manager.create("t", 0, ID_A)) == ([0, 1, 2] if has_intact_copy else [0, 1])
    assert [len(list_strays(harness.disk, root)) for root in harness.roots] == [0, 1, 1]
    harness.release()


@pytest.mark.parametrize("missing", [0, 1, 2])
def test_open_log_is_incomplete_without_any_one_of_its_segments(jbod, missing):
    log = jbod.manager.create("t", 0, ID_A)
    for _ in range(3):
        log.roll()
        fill(log, 2, clock=jbod.clock)
    log.update_high_watermark(6)
    log.advance_log_start_offset(1)
    assert jbod.manager.damaged.has_all_segments(log)
    jbod.disk.remove(log.segments[missing].data.path)
    assert not jbod.manager.damaged.has_all_segments(log)
    jbod.advance()
    assert jbod.file(checkpoint.RECOVERY_POINTS) == "0\n1\nt 0 6\n"
    assert jbod.file(checkpoint.LOG_START_OFFSETS) == "0\n1\nt 0 1\n"


@pytest.mark.parametrize("is_damaged", [False, True])
def test_log_that_was_moved_to_another_directory_is_not_missing(jbod, is_damaged):
    four_logs(jbod)
    jbod.manager.close(1)
    jbod.disk.rename("/a/t-1", "/b/t-1")
    if is_damaged:
        jbod.disk.write_file_atomically(f"/b/t-1/{0:020}.log", b"not a batch")
    first, second = jbod.open().directories
    assert list(first.damaged) == []
    assert list(second.damaged) == ([("t", 1)] if is_damaged else [])
