"""Checks of the segments that a log had at startup."""

import pytest

from blumfeld.storage.errors import CorruptLog
from blumfeld.storage.log.verification import check_batches, check_continuity, find_damage_after
from tests.storage.builders import LogHarness


def test_segment_whose_end_is_unreadable_fails_the_continuity_check(log_harness: LogHarness) -> None:
    log_harness.configure(segment_bytes=3000)
    log_harness.fill(6)
    check_continuity(log_harness.restart(), (), 1 << 20)
    log_harness.overwrite("00000000000000000000.log", 2008, b"\xff\xff\xff\xf4")  # The last batch's length.
    with pytest.raises(CorruptLog, match=r"00000000000000000000\.log"):
        check_continuity(log_harness.restart(), (), 1 << 20)


@pytest.mark.parametrize("damaged", [0, 3, 6])
def test_damage_is_found_only_from_the_offsets_of_its_segment(log_harness: LogHarness, damaged: int) -> None:
    log_harness.configure(segment_bytes=3000)
    log_harness.fill(9)
    log_harness.overwrite(f"{damaged:020}.log", 2500, b"\xff")
    assert [offset for offset in (0, 3, 6) if find_damage_after(log_harness.log, offset, 1 << 20)] == [damaged]


def test_all_segments_share_the_byte_limit_of_the_check(log_harness: LogHarness) -> None:
    log_harness.configure(segment_bytes=3000)
    log_harness.fill(9)
    log_harness.overwrite(f"{0:020}.log", 500, b"\xff")
    check_batches(log_harness.log, 6000)
    with pytest.raises(CorruptLog, match=rf"{0:020}\.log"):
        check_batches(log_harness.log, 6001)


@pytest.mark.parametrize("start_offset", [0, 3])
def test_continuity_check_finds_a_gap_after_intact_or_deleted_segments(
    log_harness: LogHarness, start_offset: int
) -> None:
    log_harness.configure(segment_bytes=3000)
    log_harness.fill(12)
    log_harness.commit()
    log_harness.log.close()
    log_harness.disk.remove(f"{log_harness.directory}/{6:020}.log")
    log = log_harness.open(clean=True, high_watermark=12)
    log.advance_log_start_offset(start_offset)
    with pytest.raises(CorruptLog, match="no segment for offsets 6 to 8"):
        check_continuity(log, (), 1 << 20)
