"""Tests that data stored by release 0.1.0 opens without loss."""

from __future__ import annotations

import json
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

from tests.own_network import in_network_namespace
from tests.promise.data import CONTENTS, FIRST_PORTS

TIMEOUT_S = 200.0
RELEASES = [Path(__file__).with_name("data-0.1.0.tar.xz")]


@pytest.mark.parametrize(("kind", "how"), [*((kind, "read") for kind in FIRST_PORTS), ("one", "read-by-name")])
@pytest.mark.parametrize("archive", RELEASES, ids=lambda path: path.name)
def test_data_of_a_release_opens_without_loss(archive: Path, kind: str, how: str, tmp_path: Path) -> None:
    with tarfile.open(archive) as tar:
        tar.extractall(tmp_path, filter="data")
    stored = json.loads((tmp_path / CONTENTS).read_text())[kind]
    command = in_network_namespace(sys.executable, "-m", "tests.promise.data", how, str(tmp_path / kind))
    done = subprocess.run(command, stdout=subprocess.PIPE, text=True, timeout=TIMEOUT_S)
    assert done.returncode == 0
    opened, opened_again = json.loads(done.stdout)
    assert opened == stored
    assert opened_again == stored


def test_transactions_work_on_old_data_and_startup_logs_the_feature_upgrades(tmp_path: Path) -> None:
    with tarfile.open(RELEASES[0]) as tar:
        tar.extractall(tmp_path, filter="data")
    command = in_network_namespace(sys.executable, "-m", "tests.promise.data", "transact", str(tmp_path / "one"))
    done = subprocess.run(command, stdout=subprocess.PIPE, text=True, timeout=TIMEOUT_S)
    assert done.returncode == 0
    committed, log = json.loads(done.stdout)
    assert committed == ["1", "3"]
    assert log.count("upgrade --feature transaction.version=2") == 1
    assert "WARNING" not in log
    assert log.count("upgrade --feature group.version=1") == 1
