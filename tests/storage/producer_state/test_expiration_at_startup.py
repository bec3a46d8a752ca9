"""A startup removes the expired producers of a snapshot, because a short run never reaches the periodic check."""

from __future__ import annotations

import pytest

from blumfeld.env.clock import ManualClock
from blumfeld.env.faulty_disk import FaultyDisk
from tests.storage.builders import NOW, batch
from tests.storage.manager_harness import ID_A, LogManagerHarness

DAY_MS = 86_400_000


@pytest.mark.parametrize(
    ("stop", "ages_ms", "kept"),
    [
        pytest.param("restart", [DAY_MS, DAY_MS - 1, 0], {1, 2}, id="only expired producers"),
        pytest.param("restart", [DAY_MS - 1, -DAY_MS], {0, 1}, id="a timestamp in the future expires nothing"),
        pytest.param("restart", [9 * DAY_MS, 9 * DAY_MS - 1], {0, 1}, id="a backfill may still retry"),
        pytest.param("kill", [DAY_MS, 0], {0, 1}, id="batches after the snapshot may still be retried"),
    ],
)
def test_producers_that_survive_a_startup(stop, ages_ms, kept):
    manager_harness = LogManagerHarness(FaultyDisk(1), ManualClock(time_ms=NOW), "/a")
    log = manager_harness.manager.create("t", 0, ID_A)
    for producer_id, age_ms in enumerate(ages_ms):
        records = batch(timestamp=NOW - age_ms, producer_id=producer_id, producer_epoch=0, base_sequence=0)
        assert not log.append_as_leader(records, 1, now_ms=NOW - age_ms).error
    getattr(manager_harness, stop)()
    assert manager_harness.manager.create("t", 0, ID_A).producers.by_id.keys() == kept
    manager_harness.release()
