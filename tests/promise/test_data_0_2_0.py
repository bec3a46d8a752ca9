"""Tests that the schemas, saved settings and stray logs stored since commit 633ba604 open without loss."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.promise.archives import run_reader, unpack
from tests.promise.data_0_2_0 import STRAY_VALUES


@pytest.mark.slow
@pytest.mark.parametrize(
    ("release", "kind"),
    [
        pytest.param("0.2.0", "one", marks=pytest.mark.full),
        ("0.2.0", "three"),
        ("0.2.0", "killed"),
        ("0.3.0", "schemas"),
    ],
)
def test_data_opens_without_loss(release: str, kind: str, tmp_path: Path) -> None:
    stored = unpack(release, tmp_path)[kind]
    results = run_reader("data_0_2_0", "read", tmp_path / kind)

    assert results["contents"] == [stored, stored]
    assert results["next ID"] == 9  # The schema with ID 8 was deleted permanently.
    assert results["restored"] == STRAY_VALUES
