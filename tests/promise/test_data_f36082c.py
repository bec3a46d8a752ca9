"""Tests that data stored by commit f36082c opens without loss and that its clients can resume."""

from __future__ import annotations

import json
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

from tests.own_network import in_network_namespace
from tests.promise.data import CONTENTS
from tests.promise.data_f36082c import FIRST_PORTS, UNSET_CODECS, UNSET_RECORDS

ARCHIVE = Path(__file__).with_name("data-f36082c.tar.xz")
TIMEOUT_S = 300.0


@pytest.mark.parametrize("kind", FIRST_PORTS)
def test_data_opens_without_loss_and_clients_resume(kind: str, tmp_path: Path) -> None:
    with tarfile.open(ARCHIVE) as tar:
        tar.extractall(tmp_path, filter="data")
    stored = json.loads((tmp_path / CONTENTS).read_text())[kind]
    command = in_network_namespace(sys.executable, "-m", "tests.promise.data_f36082c", "read", str(tmp_path / kind))
    results = json.loads(subprocess.run(command, stdout=subprocess.PIPE, timeout=TIMEOUT_S, check=True).stdout)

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
