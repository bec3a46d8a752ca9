"""Tests that the start-up error for a full disk names the path and the fix."""

from __future__ import annotations

import shutil
from pathlib import Path

from tests.launch.brokers import failed_start_output
from tests.launch.data_directories import create_data_directory, fill, small_disk


def test_the_error_names_the_path_and_the_fix(tmp_path: Path) -> None:
    data = create_data_directory(tmp_path)
    full = tmp_path / "disk" / "data"
    with small_disk(full.parent) as mounts:
        shutil.copytree(data, mounts.path(full))
        fill(mounts.path(full.parent) / "ballast")
        error = failed_start_output("--data", str(full), mounts=mounts).splitlines()[-1]
    assert str(full) in error
    assert "No space left on device" in error
    assert "free space" in error.lower()
