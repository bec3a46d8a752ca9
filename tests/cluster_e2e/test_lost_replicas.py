"""Real brokers that restart with missing or damaged partition files."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from blumfeld.testing import Cluster

VALUES = [b"record %03d" % number for number in range(30)]


def fill(cluster: Cluster, partitions: int) -> None:
    for partition in range(partitions):
        for first in range(0, len(VALUES), 10):
            cluster.kafka.produce("t", *VALUES[first : first + 10], partition=partition)


def segment(data: Path, broker: int, partition: int) -> Path:
    return data / str(broker) / f"t-{partition}" / f"{0:020}.log"


def flip_a_bit(path: Path) -> None:
    """Damage the second batch in place."""
    with path.open("r+b") as file:
        file.seek(file.read().index(VALUES[15]))
        file.write(b"s")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("is_killed", "min_isr"),
    [
        (False, 1),
        (True, 2),
        pytest.param(False, 2, marks=pytest.mark.full),
        pytest.param(True, 1, marks=pytest.mark.full),
    ],
)
def test_replicas_that_lost_records_are_copied_again(tmp_path: Path, is_killed: bool, min_isr: int) -> None:
    """Every broker loses two partitions, so the broker that stopped last has lost some too."""
    with Cluster(3, data=tmp_path, timeout_s=90) as cluster:
        kafka = cluster.kafka
        kafka.topic("t", partitions=6, replication_factor=3, config={"min.insync.replicas": min_isr})
        fill(cluster, 6)
        if is_killed:
            cluster.kill()
        for broker in cluster.brokers.values():
            broker.stop()
        for node_id in cluster.brokers:
            shutil.rmtree(segment(tmp_path, node_id, node_id - 1).parent)
            flip_a_bit(segment(tmp_path, node_id, node_id + 2))
        cluster.start()
        kafka.wait_until(lambda: all(len(kafka.isr("t", index)) == 3 for index in range(6)), "all replicas are in sync")
        for partition in range(6):
            assert [record.value for record in kafka.consume("t", partition=partition)] == VALUES
            assert len({segment(tmp_path, node_id, partition).read_bytes() for node_id in cluster.brokers}) == 1
        strays = sorted(path.name.partition(".")[0] for path in tmp_path.glob("*/*-stray"))
        assert strays == ["t-3", "t-4", "t-5"]


def test_a_log_is_kept_when_the_metadata_is_lost_and_deleted_with_its_topic(tmp_path: Path) -> None:
    with Cluster(data=tmp_path) as cluster:
        cluster.kafka.topic("t")
        fill(cluster, 1)
        cluster.snapshot()
        cluster.reset()
        cluster.restore()
        cluster.restart()
        assert not list(tmp_path.glob("*/*-stray"))
        cluster.broker.stop()
        records = segment(tmp_path, 1, 0).read_bytes()
        shutil.rmtree(tmp_path / "1" / "__cluster_metadata-0")
        hidden = (tmp_path / "1" / "t-0").rename(tmp_path / "hidden")  # A node with logs creates no new metadata.
        cluster.start()
        cluster.broker.stop()
        hidden.rename(tmp_path / "1" / "t-0")
        cluster.start()
        (stray,) = tmp_path.glob("1/t-0.*-stray")
        assert (stray / f"{0:020}.log").read_bytes() == records
        assert f"{stray} ({len(records)} bytes)" in cluster.logs


def test_an_unclean_election_brings_back_the_intact_part_of_the_only_replica(tmp_path: Path) -> None:
    with Cluster(data=tmp_path, timeout_s=60) as cluster:
        kafka = cluster.kafka
        kafka.topic("t")
        fill(cluster, 1)
        cluster.broker.stop()
        flip_a_bit(segment(tmp_path, 1, 0))
        (tmp_path / "1" / ".kafka_cleanshutdown").unlink()
        cluster.start()
        assert "blumfeld elect-leaders --unclean --topic t --partition 0" in cluster.logs
        assert kafka.elect_unclean("t") == 10
        kafka.produce("t", b"new")
        cluster.restart()
        assert [record.value for record in kafka.consume("t")] == [*VALUES[:10], b"new"]
        (saved,) = tmp_path.glob("1/t-0.*-stray/*.log")
        assert all(value in saved.read_bytes() for value in VALUES[20:])


@pytest.mark.slow
def test_a_follower_that_is_stuck_on_a_corrupt_batch_names_the_file_and_the_fix(tmp_path: Path) -> None:
    with Cluster(3, data=tmp_path, timeout_s=90) as cluster:
        kafka = cluster.kafka
        kafka.topic("t", replication_factor=3)
        leader_id = kafka.leaders("t")[0]
        leader, follower = cluster.brokers[leader_id], cluster.brokers[leader_id % 3 + 1]
        follower.stop()
        fill(cluster, 1)
        damaged = segment(tmp_path, leader_id, 0)
        flip_a_bit(damaged)
        follower.restart()
        kafka.wait_until(lambda: f"{damaged} is damaged at byte" in leader.logs, "the leader names the file")
        assert f"the directory t-0 of broker {leader_id}. If that finds no damage" in follower.logs
        assert f"Otherwise: Stop broker {leader_id}" in follower.logs
        assert follower.logs.count("Cannot replicate t-0") == 1
        leader.stop()
        damaged.parent.rename(tmp_path / "moved")
        leader.restart()
        kafka.wait_until(lambda: len(kafka.isr("t")) == 3, "all replicas are in sync")
        assert [record.value for record in kafka.consume("t")] == VALUES
