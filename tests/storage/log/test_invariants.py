"""A log whose state is inconsistent stops at the next change of its segments."""

import pytest

from blumfeld.env.memory_disk import MemoryDisk
from blumfeld.storage.causes import DeletionCause
from blumfeld.storage.log import invariants
from tests.storage.manager_harness import ID_A, LogManagerHarness, fill

CHANGES = {
    "roll": lambda log: log.roll(),
    "truncation": lambda log: log.truncate_to(8),
    "removal": lambda log: log.delete_old_segments(lambda old, _: old.base_offset == 0, DeletionCause.LOG_START_OFFSET),
}


@pytest.mark.parametrize(
    ("change", "name", "value", "message"),
    [
        ("roll", "high_watermark", 10, "high watermark 10 is outside"),
        ("roll", "sealed_to", 9, "as sealed"),
        ("truncation", "log_start_offset", -1, "starts before its first segment"),
        ("removal", "recovery_point", 10, "recovery point 10 is beyond"),
    ],
)
def test_broken_invariant_is_asserted(clock, change, name, value, message):
    log = LogManagerHarness(MemoryDisk(), clock, "/a").manager.create("t", 0, ID_A)
    for _ in range(3):
        log.roll()
        fill(log, clock=clock)
    log.update_high_watermark(6)
    setattr(log, name, value)
    with pytest.raises(AssertionError, match=message):
        CHANGES[change](log)


@pytest.mark.parametrize("subject", ["segments", "leader epochs"])
def test_disorder_in_the_middle_of_a_log_is_asserted(log_harness, subject):
    for epoch in range(4):
        log_harness.log.roll()
        log_harness.append(epoch=epoch)
    items = log_harness.log.segments if subject == "segments" else log_harness.log.epochs.entries
    items[1], items[2] = items[2], items[1]
    with pytest.raises(AssertionError, match=f"the {subject} of .* are out of order"):
        invariants.check(log_harness.log)
