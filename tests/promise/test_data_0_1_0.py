"""Tests that data stored since release 0.1.0 opens without loss."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.promise.archives import run_reader, unpack
from tests.promise.data_0_1_0 import FIRST_PORTS

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("release", "kind", "how"),
    [
        *(("0.1.0", kind, "read") for kind in FIRST_PORTS),
        ("0.1.0", "one", "read-by-name"),
        ("0.3.0", "logs", "read"),
        ("0.4.0", "logs", "read"),
    ],
)
def test_data_of_a_release_opens_without_loss(release: str, kind: str, how: str, tmp_path: Path) -> None:
    stored = unpack(release, tmp_path)[kind]
    opened, opened_again = run_reader("data_0_1_0", how, tmp_path / kind)
    assert opened == stored
    assert opened_again == stored


def test_transactions_work_on_old_data_and_startup_logs_the_feature_upgrades(tmp_path: Path) -> None:
    unpack("0.1.0", tmp_path)
    committed, log = run_reader("data_0_1_0", "transact", tmp_path / "one")
    assert committed == ["1", "3"]
    assert log.count("upgrade --feature transaction.version=2") == 1
    assert "WARNING" not in log
    assert log.count("upgrade --feature group.version=1") == 1
