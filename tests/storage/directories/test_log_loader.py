"""Opening the logs of a log directory at startup."""

from __future__ import annotations

import pytest

from blumfeld.env.clock import ManualClock
from blumfeld.env.faulty_disk import FaultyDisk
from blumfeld.storage.directories import checkpoint
from tests.storage.manager_harness import ID_A, LogManagerHarness, all_offsets, fill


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
