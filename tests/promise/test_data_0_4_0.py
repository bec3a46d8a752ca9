"""Tests that a log with a recorded gap and aborted transactions, stored by commit 99e4cb30, opens without loss."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.promise.archives import run_reader, unpack


@pytest.mark.slow
def test_data_opens_without_loss_also_after_its_indexes_are_deleted(tmp_path: Path) -> None:
    stored = unpack("0.4.0", tmp_path)["gap"]
    assert [value for _, value in stored["committed"]] == ["first", "third", "committed"]
    assert not stored["reports loss"]
    assert run_reader("data_0_4_0", "read", tmp_path / "gap") == [stored, stored]
