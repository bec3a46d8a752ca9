"""Tests that a dead letter queue and an expiring stray log stored by commit a2913049 open without loss."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.promise.archives import run_reader, unpack


@pytest.mark.slow
def test_data_opens_without_loss_and_the_pending_dead_letter_is_written(tmp_path: Path) -> None:
    stored = unpack("0.3.0", tmp_path)["queues"]
    results = run_reader("data_0_3_0", "read", tmp_path / "queues")

    assert results["contents"] == [stored, stored]
    assert results["resumed"] == {
        "letters before": 1,
        "delivered": ["new"],
        "letters": [["queued", "1"], ["archiving", "2"]],
    }
