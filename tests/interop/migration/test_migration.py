"""Migrates a cluster to Apache Kafka and back under load, following the migration guide."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import pytest

from tests.interop.migration.guide import Guide
from tests.interop.migration.load import Clients

pytestmark = [pytest.mark.java, pytest.mark.full]

INTERNAL = ("offsets.topic", "transaction.state.log", "share.coordinator.state.topic")


def settings(replicas: int) -> dict[str, str]:
    """Return broker settings with small internal topics and the given replication factor."""
    in_sync = str(min(replicas, 2))
    return {
        **{f"{topic}.num.partitions": "3" for topic in INTERNAL},
        **{f"{topic}.replication.factor": str(replicas) for topic in INTERNAL},
        **{f"{name}min.isr": in_sync for name in ("transaction.state.log.", "share.coordinator.state.topic.")},
        "min.insync.replicas": in_sync,
        "default.replication.factor": str(replicas),
        "broker.session.timeout.ms": "30000",  # no broker is killed, and the machine may be busy
    }


def migrate_and_return(home: Path, nodes: int, members: Sequence[tuple[str, str]], *foreign: str) -> None:
    """Migrate to Apache Kafka and back with `nodes` nodes. `members` is as in `tests/robustness/churn.py`."""
    with Guide(home, nodes, settings(nodes)) as guide:
        guide.begin()
        servers = ",".join(guide.address(node) for node in (1, 4, 7))
        with Clients(servers, home, members, foreign) as clients:
            guide.migrate("Apache Kafka")
            guide.migrate("Blumfeld")
            clients.finish(guide.brokers)
    print(clients.stall_report())
    assert not clients.violations(guide.directories)


@pytest.mark.timeout(600)
def test_single_node_migrates_to_apache_kafka_and_back(tmp_path: Path) -> None:
    migrate_and_return(tmp_path, 1, [("consumer", "consumer"), ("share", "share")])


@pytest.mark.timeout(1800)
def test_three_nodes_migrate_with_groups_of_every_type(tmp_path: Path) -> None:
    members = [(name, name) for name in ("eager", "cooperative", "consumer", "share", "streams")]
    migrate_and_return(tmp_path, 3, [*members, ("consumer", "java")], "java", "streams")
