"""Compares the transaction APIs of two-broker clusters, with correctly routed and misrouted requests."""

from __future__ import annotations

from pathlib import Path

import pytest

from bench.peers.kafka import KafkaPeer
from blumfeld.testing import Cluster
from tests.interop.differential.compare import Row, differences, rows, unexplained
from tests.interop.differential.settings import SETTINGS
from tests.interop.differential.two_brokers import run_script
from tests.interop.java import require_java

TWO_BROKER_CONFIG = {
    **SETTINGS,
    "offsets.topic.replication.factor": "2",
    "offsets.topic.num.partitions": "1",
    "transaction.state.log.replication.factor": "2",
    "transaction.state.log.num.partitions": "1",
    "transaction.state.log.min.isr": "1",
}

TWO_BROKER_DIFFERENCES = (
    Row(
        "transactions/init producer id: timeout 1",
        "*",
        "*",
        "*",
        "Apache Kafka uses the transaction timeout as the replication timeout",
    ),
    Row("transactions/*: producers", "*.coordinator_epoch", "*", "*", "depends on the number of coordinator elections"),
)
FOLLOWER_DIFFERENCE = Row(
    "transactions/*: records at isolation *", "*", "*", "*", "depends on how far the follower has replicated"
)


@pytest.mark.java
@pytest.mark.full
@pytest.mark.parametrize("astray", [False, True], ids=["whom-it-concerns", "the-other-one"])
def test_two_broker_cluster_has_only_known_differences(tmp_path: Path, astray: bool) -> None:
    require_java()
    peer = KafkaPeer(tmp_path / "kafka", 2)
    for node in (1, 2):
        with open(tmp_path / "kafka" / str(node) / "server.properties", "a", encoding="utf-8") as properties:
            properties.writelines(f"{name}={value}\n" for name, value in TWO_BROKER_CONFIG.items())
    with peer:
        peer.start()
        peer.wait_ready()
        kafka = run_script(peer.bootstrap_servers, misrouted=astray)
    with Cluster(2, data=tmp_path / "ours", profile="none", config=TWO_BROKER_CONFIG) as cluster:
        ours = run_script(cluster.bootstrap_servers, misrouted=astray)
    assert len(kafka) > 300
    known = [*rows(), *TWO_BROKER_DIFFERENCES, *([FOLLOWER_DIFFERENCE] if astray else [])]
    new, _ = unexplained(differences(kafka, ours), known)
    assert not new, "not in differences.md:\n" + "\n".join(map(str, new))
