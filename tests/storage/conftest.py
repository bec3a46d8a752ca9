"""Fixtures of the storage tests. The `disk` fixture runs a test on a real disk and in memory."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from blumfeld.env.clock import ManualClock
from blumfeld.env.disk import Disk, RealDisk
from blumfeld.env.faulty_disk import FaultyDisk
from blumfeld.env.memory_disk import MemoryDisk
from tests.storage.builders import LogHarness
from tests.storage.manager_harness import LogManagerHarness


@pytest.fixture(params=[pytest.param("real", marks=pytest.mark.slow), "memory"])
def disk(request: pytest.FixtureRequest) -> Disk:
    return RealDisk() if request.param == "real" else MemoryDisk()


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock(time_ms=1_700_000_000_000)


@pytest.fixture
def log_harness(disk: Disk, clock: ManualClock, tmp_path: Path) -> Iterator[LogHarness]:
    """A harness that opens, kills and reopens one log."""
    root = str(tmp_path)
    disk.make_directories(root)
    log_harness = LogHarness(disk, clock, root)
    yield log_harness
    log_harness.stop()


@pytest.fixture
def manager_harness(disk: Disk, clock: ManualClock, tmp_path: Path) -> Iterator[LogManagerHarness]:
    """A log manager with one log directory."""
    manager_harness = LogManagerHarness(disk, clock, f"{tmp_path}/a")
    yield manager_harness
    manager_harness.release()


@pytest.fixture
def two(disk: Disk, clock: ManualClock, tmp_path: Path) -> Iterator[LogManagerHarness]:
    """A log manager with two log directories."""
    manager_harness = LogManagerHarness(disk, clock, f"{tmp_path}/a", f"{tmp_path}/b")
    yield manager_harness
    manager_harness.release()


@pytest.fixture
def jbod(clock: ManualClock) -> Iterator[LogManagerHarness]:
    """A log manager with the log directories /a and /b, on a simulated disk that keeps stray logs and can fail."""
    harness = LogManagerHarness(FaultyDisk(0, clock=clock), clock, "/a", "/b")
    yield harness
    harness.release()
