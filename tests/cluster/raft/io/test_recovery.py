"""Recovery of a Raft replica's state from its log and snapshots."""

from __future__ import annotations

from typing import Any

import pytest

from blumfeld.cluster.raft.core.log_outline import NOT_IN_THE_LOG
from blumfeld.cluster.raft.core.messages import BatchInfo
from blumfeld.cluster.raft.io.recovery import InconsistentLogError, Recovered, SnapshotInfo, recover
from blumfeld.cluster.raft.listener import OffsetAndEpoch
from tests.cluster.raft.quorum import voters_of

ZERO = OffsetAndEpoch(0, 0)
NOTHING = SnapshotInfo(None, 0)
THREE = SnapshotInfo(voters_of(1, 2, 3), 1)


def recovered(start: int, end: int, epochs: list[tuple[int, int]], snapshots: Any, **others: Any) -> Recovered:
    return recover(
        start_offset=start,
        end_offset=end,
        epochs=epochs,
        snapshots=snapshots,
        control_batches=others.pop("control_batches", ()),
        **others,
    )


def test_an_empty_directory() -> None:
    found = recovered(0, 0, [], {})
    assert found.outline.end == OffsetAndEpoch(0, 0)
    assert (found.reset_to, found.advance_to, found.obsolete) == (None, None, ())
    assert len(found.outline.voters) == 0


def test_formatted_directory_takes_voters_from_the_bootstrap_checkpoint() -> None:
    found = recovered(0, 0, [], {ZERO: THREE})
    assert found.outline.voters == voters_of(1, 2, 3)
    assert (found.outline.kraft_version, found.outline.voters_offset) == (1, NOT_IN_THE_LOG)


def test_static_voters_are_the_fallback() -> None:
    found = recovered(0, 0, [], {}, static_voters=voters_of(7))
    assert (found.outline.voters, found.outline.kraft_version) == (voters_of(7), 0)


def test_voters_in_the_log_override_the_snapshot() -> None:
    batch = BatchInfo(4, 6, 2, voters=voters_of(1, 2), kraft_version=1)
    found = recovered(0, 9, [(1, 0), (2, 4)], {ZERO: THREE}, control_batches=[batch])
    assert (found.outline.voters, found.outline.voters_offset) == (voters_of(1, 2), 4)


def test_voters_come_from_the_newest_snapshot_and_later_records() -> None:
    snapshots = {ZERO: THREE, OffsetAndEpoch(5, 1): SnapshotInfo(voters_of(1), 1)}
    later = BatchInfo(7, 7, 1, voters=voters_of(1, 2))
    assert recovered(0, 9, [(1, 0)], snapshots).outline.voters == voters_of(1)
    found = recovered(0, 9, [(1, 0)], snapshots, control_batches=[later])
    assert found.outline.voters == voters_of(1, 2)
    assert found.outline.voters_at(5) == (voters_of(1), 1)


@pytest.mark.parametrize(("end", "epochs"), [(3, [(1, 0)]), (0, []), (99, [(1, 0)])])
def test_a_snapshot_ahead_of_the_log_replaces_it(end: int, epochs: list[tuple[int, int]]) -> None:
    """The replica downloaded the snapshot and stopped before it reset its log."""
    found = recovered(0, end, epochs, {ZERO: THREE, OffsetAndEpoch(50, 4): THREE})
    assert found.reset_to == 50
    assert found.outline.end == OffsetAndEpoch(50, 4)
    assert found.obsolete == (ZERO,)


def test_log_start_advances_to_the_oldest_snapshot() -> None:
    found = recovered(20, 99, [(1, 20), (2, 40)], {OffsetAndEpoch(30, 1): THREE, OffsetAndEpoch(60, 2): THREE})
    assert found.advance_to == 30
    assert found.outline.start_offset == 30
    assert found.outline.epochs == [(1, 30), (2, 40)]


def test_snapshots_below_the_log_start_are_obsolete() -> None:
    snapshots = {ZERO: THREE, OffsetAndEpoch(10, 1): NOTHING, OffsetAndEpoch(30, 1): THREE}
    found = recovered(30, 99, [(1, 30)], snapshots)
    assert found.obsolete == (ZERO, OffsetAndEpoch(10, 1))
    assert found.outline.snapshots == [OffsetAndEpoch(30, 1)]


@pytest.mark.parametrize("snapshots", [{}, {ZERO: THREE}, {OffsetAndEpoch(10, 1): THREE}])
def test_gap_between_snapshot_and_log_is_an_error(snapshots: dict[OffsetAndEpoch, SnapshotInfo]) -> None:
    with pytest.raises(InconsistentLogError):
        recovered(20, 99, [(1, 20)], snapshots)


def test_a_start_offset_inside_the_first_segment_survives_a_restart() -> None:
    snapshot = OffsetAndEpoch(offset=81, epoch=2)
    recovered = recover(
        start_offset=0,
        end_offset=122,
        epochs=[(2, 81)],
        snapshots={snapshot: SnapshotInfo(None, 0)},
        control_batches=[],
    )
    assert (recovered.advance_to, recovered.outline.start_offset) == (81, 81)
    assert recovered.outline.locate(50, 1)[1] == snapshot
