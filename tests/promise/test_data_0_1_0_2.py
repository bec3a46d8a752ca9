"""Tests that data stored since commit f36082c opens without loss and that its clients can resume."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.promise.archives import run_reader, unpack
from tests.promise.data_0_1_0_2 import UNSET_CODECS, UNSET_RECORDS


@pytest.mark.slow
@pytest.mark.parametrize(
    ("release", "kind"),
    [
        pytest.param("0.1.0-2", "one", marks=pytest.mark.full),
        ("0.1.0-2", "three"),
        ("0.1.0-2", "killed"),
        ("0.3.0", "secured"),
        ("0.4.0", "secured"),
    ],
)
def test_data_opens_without_loss_and_clients_resume(release: str, kind: str, tmp_path: Path) -> None:
    stored = unpack(release, tmp_path)[kind]
    results = run_reader("data_0_1_0_2", "read", tmp_path / kind)

    assert results["contents"] == [stored, stored]
    assert results["resumed"] == {
        "consumer group": [5, 6, 7],
        "share group": [[2, 2], [6, 2]],  # The released records, each in its second delivery.
        "payments": ["committed 1", "committed 3", "after the upgrade"],
        "topics of bob": ["orders"],
    }
    # The release itself found none of these records, because their batches have no max timestamp.
    every_record = [[*range(UNSET_RECORDS), -1]] * len(UNSET_CODECS)
    assert results["search by time"] == [every_record, every_record]
