"""Opening the logs of a log directory at startup."""

from __future__ import annotations

import pytest

from blumfeld.env.clock import ManualClock
from blumfeld.env.faulty_disk import FaultyDisk
from blumfeld.storage.directories import checkpoint
from blumfeld.storage.directories.strays import list_strays
from tests.storage.manager_harness import ID_A, LogManagerHarness, all_offsets, fill, four_logs


@pytest.mark.parametrize(("checkpointed", "start"), [(2, 2), (3, 3), (4, 0), (5, 0)])
def test_start_offset_beyond_the_end_is_ignored_after_a_clean_shutdown(
    clock: ManualClock, checkpointed: int, start: int
) -> None:
    harness = LogManagerHarness(FaultyDisk(1, clock=clock), clock, "/a")
    fill(harness.manager.create("t", 0, ID_A, {}), 3, clock=clock)
    harness.manager.close(7)
    harness.disk.write_file_atomically(
        f"/a/{checkpoint.LOG_START_OFFSETS}", checkpoint.encode_offsets({("t", 0): checkpointed})
    )
    log = harness.open().get("t", 0)
    assert log is not None
    assert (log.log_start_offset, all_offsets(log)) == (start, list(range(start, 3)))
    assert not [name for name in harness.disk.list("/a") if name.endswith("stray")]
    harness.release()


def test_every_segment_below_the_start_offset_becomes_part_of_one_stray_log(jbod: LogManagerHarness) -> None:
    log = jbod.manager.create("t", 0, ID_A)
    for _ in range(4):
        log.roll()
        fill(log, 1, clock=jbod.clock)
    jbod.manager.close(7)
    jbod.disk.write_file_atomically(log.segments[0].data.path, b"")  # Compaction can leave an empty segment.
    jbod.disk.write_file_atomically(f"/a/{checkpoint.LOG_START_OFFSETS}", checkpoint.encode_offsets({("t", 0): 3}))
    assert all_offsets(jbod.open().get("t", 0)) == [3]
    assert [stray.size_bytes for stray in list_strays(jbod.disk, "/a")] == [2000]


@pytest.mark.parametrize("end", ["restart", "kill"])
def test_other_entries_do_not_hide_the_logs_after_them(jbod: LogManagerHarness, end: str) -> None:
    four_logs(jbod)
    jbod.disk.write_file_atomically("/a/file-0", b"named like a partition")
    jbod.disk.make_directories("/b/lost+found")
    assert [log.log_end_offset for log in getattr(jbod, end)().logs()] == [2, 3, 4, 5]
