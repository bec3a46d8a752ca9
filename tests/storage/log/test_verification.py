"""Checks of the segments that a log had at startup."""

import pytest

from blumfeld.storage.errors import CorruptLog
from blumfeld.storage.log.verification import check_batches, check_continuity, find_damage_after
from tests.storage.builders import LogHarness


def test_segment_whose_end_is_unreadable_fails_the_continuity_check(bench: LogHarness) -> None:
    bench.configure(segment_bytes=3000)
    bench.fill(6)
    check_continuity(bench.restart(), (), 1 << 20)
    bench.overwrite("00000000000000000000.log", 2008, b"\xff\xff\xff\xf4")  # The last batch's length.
    with pytest.raises(CorruptLog, match=r"00000000000000000000\.log"):
        check_continuity(bench.restart(), (), 1 << 20)


@pytest.mark.parametrize("damaged", [0, 3, 6])
def test_damage_is_found_only_from_the_offsets_of_its_segment(bench: LogHarness, damaged: int) -> None:
    bench.configure(segment_bytes=3000)
    bench.fill(9)
    bench.overwrite(f"{damaged:020}.log", 2500, b"\xff")
    assert [offset for offset in (0, 3, 6) if find_damage_after(bench.log, offset, 1 << 20)] == [damaged]


def test_all_segments_share_the_byte_limit_of_the_check(bench: LogHarness) -> None:
    bench.configure(segment_bytes=3000)
    bench.fill(9)
    bench.overwrite(f"{0:020}.log", 500, b"\xff")
    check_batches(bench.log, 6000)
    with pytest.raises(CorruptLog, match=rf"{0:020}\.log"):
        check_batches(bench.log, 6001)


@pytest.mark.parametrize("start_offset", [0, 3])
def test_continuity_check_finds_a_gap_after_intact_or_deleted_segments(bench: LogHarness, start_offset: int) -> None:
    bench.configure(segment_bytes=3000)
    bench.fill(12)
    bench.commit()
    bench.log.close()
    bench.disk.remove(f"{bench.directory}/{6:020}.log")
    log = bench.open(clean=True, high_watermark=12)
    log.advance_log_start_offset(start_offset)
    with pytest.raises(CorruptLog, match="no segment for offsets 6 to 8"):
        check_continuity(log, (), 1 << 20)
