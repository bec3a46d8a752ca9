"""Checks of the segments that a log had at startup."""

import pytest

from blumfeld.storage.errors import CorruptLog
from blumfeld.storage.log.verification import check_continuity
from tests.storage.builders import LogHarness


def test_segment_whose_end_is_unreadable_fails_the_continuity_check(bench: LogHarness) -> None:
    bench.configure(segment_bytes=3000)
    bench.fill(6)
    check_continuity(bench.restart(), (), 1 << 20)
    bench.overwrite("00000000000000000000.log", 2008, b"\xff\xff\xff\xf4")  # The last batch's length.
    with pytest.raises(CorruptLog, match=r"00000000000000000000\.log"):
        check_continuity(bench.restart(), (), 1 << 20)
