"""What `decommission` and `kafka-topics` print while a reassignment waits for a broker, in simulated time."""

import re
from contextlib import closing
from unittest.mock import AsyncMock, Mock

import pytest

from blumfeld.client.admin.reassignments import alter_reassignments
from blumfeld.client.admin.rebalancing import wait_for_metadata
from blumfeld.client.admin.topology import TopicPartition
from blumfeld.client.cluster import ClusterClient
from blumfeld.protocol.errors import ErrorCode
from blumfeld.testing.simulation.cluster import SimulatedCluster
from blumfeld.testing.simulation.universe import Universe
from tests.cli.simulated_records import Commands
from tests.helpers.simulated_kafka import SimulatedKafka

pytestmark = pytest.mark.slow

MOVING, LAGGING, BOTH = (TopicPartition("orders", index) for index in range(3))


@pytest.fixture
def cli():
    """Commands for four brokers, of which only the first is still running."""
    with closing(Universe(0)) as universe:
        cluster = SimulatedCluster(universe, brokers=4, controllers=1)
        universe.run(cluster.start())
        commands = Commands(SimulatedKafka(universe, cluster.bootstrap_servers))
        universe.run(commands.client.create_topic("orders", 3, 4))
        replicas = {MOVING: (1,), LAGGING: (1, 2, 3, 4), BOTH: (1, 2)}
        reassign(commands, replicas)
        for node_id in 2, 3, 4:
            universe.run(cluster.nodes[node_id].stop())
        yield commands


def reassign(cli, targets):
    run = cli.kafka.universe.run
    assert not run(alter_reassignments(cli.client, targets))
    run(wait_for_metadata(cli.client, {key: [target] for key, target in targets.items()}))


def test_replicas_that_are_being_added_do_not_count_for_the_replication_factor(cli):
    reassign(cli, {MOVING: (1, 2, 3), BOTH: (1, 2, 3)})
    describe = ["kafka-topics", "--bootstrap-server", cli.kafka.bootstrap_servers, "--describe"]
    assert "ReplicationFactor: 1\t" in cli.run(*describe).out
    listed = re.findall(r"Partition: (\d)", cli.run(*describe, "--under-replicated-partitions").out)
    assert listed == [str(LAGGING.partition), str(BOTH.partition)]


def test_decommission_names_each_broker_that_it_waits_for_and_its_advice_ends_the_wait(cli):
    command = ["decommission", "4", "--replication-factor", "3", "--execute", "--timeout", "1"]
    errors = cli.run(*command).err
    assert re.findall(r"waits for broker (\d), which is down", errors) == ["2", "3"], errors
    advised = re.findall("`blumfeld (decommission [^`]+) -b ", errors)
    assert advised == [f"decommission {broker} --replication-factor 1 --execute" for broker in (2, 3)]
    for words in (*map(str.split, advised), command):
        assert f"Broker {words[1]} is unregistered" in cli.run(*words).err


@pytest.mark.parametrize(
    ("flag", "is_denied", "topics", "warns"),
    [
        ("--under-replicated-partitions", False, ["orders"], False),
        ("--under-replicated-partitions", True, ["bills", "orders", "refunds"], True),
        ("--unavailable-partitions", True, [], False),
    ],
)
def test_a_growing_topic_is_listed_only_if_the_reassignments_are_unknown(
    cli, monkeypatch, flag, is_denied, topics, warns
):
    for name in "audit", "bills", "refunds":
        cli.kafka.universe.run(cli.client.create_topic(name, 2, 1))
    reassign(cli, {TopicPartition(name, index): (1, 2) for name in ("bills", "refunds") for index in (0, 1)})
    if is_denied:
        response = Mock(error_code=ErrorCode.CLUSTER_AUTHORIZATION_FAILED, error_message=None, topics=[])
        monkeypatch.setattr(ClusterClient, "controller", AsyncMock(return_value=response))
    result = cli.run("kafka-topics", "--bootstrap-server", cli.kafka.bootstrap_servers, "--list", flag)
    assert result.out.split() == topics
    assert ("count as regular replicas" in result.err) == warns
