"""Truncation rebuilds the producer state without making finished transactions unstable again."""

from __future__ import annotations

from tests.storage.builders import LogHarness
from tests.storage.transactional_writes import end, write


def test_truncation_keeps_the_last_stable_offset(bench: LogHarness) -> None:
    write(bench, 1, 0)
    end(bench, 1, commit=True)
    bench.commit()
    bench.append()

    bench.log.truncate_to(2)

    assert bench.log.last_stable_offset == bench.log.high_watermark == 2
