"""Tests `blumfeld fault`, locating the cluster by data directory, ready file or control URL."""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from blumfeld.cli.main import cli
from blumfeld.testing import Cluster


def done(*words: str, fails: bool = False) -> str:
    found = CliRunner().invoke(cli, ["fault", *words])
    assert (found.exit_code != 0) == fails, found.output
    return found.output


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Any:
    with Cluster(data=tmp_path_factory.mktemp("fault")) as cluster:
        yield cluster


@pytest.fixture
def here(cluster: Cluster) -> list[str]:
    return ["--data", os.path.dirname(str(cluster._plan.nodes[0].directory))]


def test_faults_are_added_listed_and_removed(cluster: Cluster, here: list[str]) -> None:
    added = json.loads(done("add", "produce", "--error", "NOT_LEADER_OR_FOLLOWER", "--times", "2", "--json", *here))
    assert [(fault["broker"], fault["api"], fault["times"]) for fault in added] == [(1, "PRODUCE", 2)]
    url = str(cluster.control().url)
    assert "error=NOT_LEADER_OR_FOLLOWER times=2" in done("list", "--control", url.removeprefix("http://"))
    done("add", "--client-id", "lost", "--drop", "request", "--control", url, "--broker", "1")
    assert len(cluster.faults()) == 2
    ready = os.path.join(str(cluster._plan.nodes[0].directory), "ready.json")
    assert done("list", "--ready-file", ready, "--ready-file", ready) == done("list", *here)
    done("remove", added[0]["id"], *here)
    assert [fault["client_id"] for fault in cluster.faults()] == ["lost"]
    assert "lost" in done("remove", *here)
    assert cluster.faults() == []


def test_errors_suggest_a_fix(here: list[str], tmp_path: Path) -> None:
    assert "did you mean PRODUCE" in done("add", "produse", "--error", "6", *here, fails=True)
    assert "a fault needs an effect" in done("add", "produce", *here, fails=True)
    assert "`blumfeld fault list`" in done("remove", "none", *here, fails=True)
    assert "IDs are 1" in done("list", "--broker", "2", *here, fails=True)
    assert "blumfeld.control.port=0" in done("list", fails=True)
    assert "blumfeld.control.port=0" in done("list", "--data", str(tmp_path), fails=True)
    (tmp_path / "ready").write_text("nonsense")
    assert "Cannot read the ready file" in done("list", "--ready-file", str(tmp_path / "ready"), fails=True)
