"""A log directory counts the bytes that its crash recovery has read."""

from __future__ import annotations

from tests.storage.builders import LogHarness


def test_recovery_counts_each_byte_of_the_recovered_segments_once(log_harness: LogHarness) -> None:
    log_harness.configure(segment_bytes=3000).fill(8)
    size = log_harness.log.size
    assert log_harness.log.log_dir.recovered_bytes == 0
    assert log_harness.reopen().log_dir.recovered_bytes == size
