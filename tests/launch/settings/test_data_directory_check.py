"""Tests that a `--data` path inside existing data is rejected with a suggestion of the right path."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from blumfeld.node.plan import PLAN_FILE, Plan, PlanError
from blumfeld.storage.directories.checkpoint import META_PROPERTIES, PARTITION_METADATA
from blumfeld.testing import Cluster
from tests.launch.brokers import contents, failed_start_output, running
from tests.launch.settings.resolution import found


def create_data_directory(home: Path, brokers: int) -> Path:
    """Create a minimal cluster data directory, with only the files that identify each level."""
    plan = Plan.create(brokers=brokers, data=str(home))
    plan.save(str(home / PLAN_FILE))
    for node in plan.nodes:
        partition = home / str(node.id) / "orders-0"
        partition.mkdir(parents=True)
        (partition / PARTITION_METADATA).write_text("version: 0\n")
        (home / str(node.id) / META_PROPERTIES).write_text(f"node.id={node.id}\ncluster.id={plan.cluster_id}\n")
    return home


@pytest.mark.parametrize("place", ["1/orders-0", "1/new"])
def test_path_inside_a_log_directory_suggests_the_data_directory(place: str, tmp_path: Path) -> None:
    home = create_data_directory(tmp_path / "data", 1)
    with pytest.raises(PlanError, match=f"inside a broker's log directory. Use --data {home}$"):
        found(data=str(home / place))
    (home / PLAN_FILE).unlink()
    with pytest.raises(PlanError, match=f"Use --data {home / '1'}$"):
        found(data=str(home / place))


def test_log_directory_of_a_multi_broker_cluster_suggests_node_option(tmp_path: Path) -> None:
    home = create_data_directory(tmp_path / "data", 3)
    with pytest.raises(PlanError, match=f"--data {home} to start all brokers, and add --node 2 to start only this one"):
        found(data=str(home / "2"))
    assert found(data=str(create_data_directory(tmp_path / "alone", 1) / "1")).node_id == 1


def test_partition_directory_is_rejected_as_data_directory(tmp_path: Path) -> None:
    copy = shutil.copytree(create_data_directory(tmp_path / "data", 1) / "1" / "orders-0", tmp_path / "copy")
    with pytest.raises(PlanError, match="is the log of one partition"):
        found(data=str(copy))


@pytest.mark.slow
def test_missing_plan_file_is_not_recreated_over_existing_logs(tmp_path: Path) -> None:
    with running(tmp_path, "--data", str(tmp_path / "data")) as broker:
        broker.kafka.produce("t", b"kept")
    (tmp_path / "data" / PLAN_FILE).unlink()
    before = contents(tmp_path / "data")
    output = failed_start_output("--data", str(tmp_path / "data"))
    assert (
        f"{PLAN_FILE} file is missing. Restore that file from a backup, or use --data {tmp_path / 'data' / '1'}"
        in output
    )
    assert contents(tmp_path / "data") == before
    with running(tmp_path, "--data", str(tmp_path / "data" / "1")) as broker:
        assert [record.value for record in broker.kafka.consume("t")] == [b"kept"]


@pytest.mark.parametrize(
    ("brokers", "place", "message"),
    [
        (1, "1", "holds the logs of one broker, .* Use .*data, or choose"),
        (3, "1", "is the directory of one broker in the cluster"),
        (1, "1/orders-0", "is inside a broker's log directory"),
        (1, "1/new", "is inside a broker's log directory"),
    ],
)
def test_cluster_class_rejects_a_path_inside_existing_data(brokers, place, message, tmp_path):
    home = create_data_directory(tmp_path / "data", brokers)
    before = contents(home)
    with pytest.raises(PlanError, match=message):
        Cluster(data=home / place)
    assert contents(home) == before


def test_new_cluster_is_not_created_in_or_over_existing_logs(tmp_path):
    home = create_data_directory(tmp_path / "data", 1)
    (home / PLAN_FILE).unlink()
    with pytest.raises(PlanError, match=f"{PLAN_FILE} file is missing"):
        Cluster(data=home)
    with pytest.raises(PlanError, match="Start it with `blumfeld up --data"):
        Cluster(data=home / "1")
    with pytest.raises(PlanError, match="cannot be the directory of a cluster"):
        found(data=str(home / "1"), brokers=3)


def test_unrelated_files_in_the_data_directory_are_allowed(tmp_path: Path) -> None:
    (tmp_path / "README").write_text("mine")
    create_data_directory(tmp_path / "other", 1)
    assert found(data=str(tmp_path)).node_id == 1
