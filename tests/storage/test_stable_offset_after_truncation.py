"""Truncation rebuilds the producer state without making finished transactions unstable again."""

from __future__ import annotations

from tests.storage.builders import LogHarness
from tests.storage.transactional_writes import end, write


def test_truncation_keeps_the_last_stable_offset(log_harness: LogHarness) -> None:
    write(log_harness, 1, 0)
    end(log_harness, 1, commit=True)
    log_harness.commit()
    log_harness.append()

    log_harness.log.truncate_to(2)

    assert log_harness.log.last_stable_offset == log_harness.log.high_watermark == 2
