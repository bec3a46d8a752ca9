"""Apache Kafka's command-line tools against a three-broker cluster and its data directories."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import pytest

from blumfeld.cluster.metadata.configs import ConfigResourceType
from blumfeld.node.plan import PLAN_FILE, Plan
from blumfeld.protocol.primitives import uuid_to_text
from blumfeld.testing import Cluster, Kafka
from tests.cluster_e2e.conftest import TIMEOUT_S
from tests.cluster_e2e.helpers import (
    active_controller,
    leader,
    put_leader_on,
    wait_for_configs,
    wait_for_isr,
    wait_until_all_in_sync,
)
from tests.helpers.waiting import wait_until
from tests.interop.java_tools import JavaTools

pytestmark = pytest.mark.java

REASSIGN = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand"
DECODER = "--cluster-metadata-decoder"


@pytest.fixture(scope="module")
def tools() -> Iterator[JavaTools]:
    process = JavaTools()
    yield process
    process.close()


@pytest.fixture(scope="module")
def data(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("cluster")


@pytest.fixture(scope="module")
def _cluster(data: Path) -> Iterator[Cluster]:
    config = {"min.insync.replicas": "2", "metadata.log.max.record.bytes.between.snapshots": "4096"}
    with Cluster(brokers=3, data=data, config=config, timeout_s=TIMEOUT_S) as cluster:
        yield cluster


def test_topics(cluster: Cluster, tools: JavaTools) -> None:
    servers = ("--bootstrap-server", cluster.bootstrap_servers)
    tools.run("TopicCommand", *servers, "--create", "--topic", "spread", "--partitions", "6")
    wait_for_metadata(cluster, "spread", 6)
    described = tools.run("TopicCommand", *servers, "--describe", "--topic", "spread")
    assert "PartitionCount: 6\tReplicationFactor: 3" in described
    rows = [row for row in described.splitlines() if row.startswith("\tTopic: spread")]
    assert len(rows) == 6
    assert {row.split("Leader: ")[1][0] for row in rows} == {"1", "2", "3"}
    placed = "1:2:3,3:2:1"
    tools.run("TopicCommand", *servers, "--create", "--topic", "placed", "--replica-assignment", placed)
    wait_for_metadata(cluster, "placed", 2)
    assert cluster.kafka.leaders("placed") == {0: 1, 1: 3}
    tools.run("TopicCommand", *servers, "--alter", "--topic", "placed", "--partitions", "5")
    wait_for_metadata(cluster, "placed", 5)
    cluster.brokers[3].kill()
    for node in (1, 2):
        for partition in range(6):
            wait_for_isr(cluster, "spread", [1, 2], partition, at=node)
    lagging = tools.run("TopicCommand", *servers, "--describe", "--under-replicated-partitions")
    assert lagging.count("Topic: spread") == 6
    cluster.brokers[3].restart()
    wait_for_isr(cluster, "spread")
    tools.run("TopicCommand", *servers, "--delete", "--topic", "spread")
    wait_for_metadata(cluster, "spread", 0)
    assert "spread" not in tools.run("TopicCommand", *servers, "--list").split()


def wait_for_metadata(cluster: Cluster, topic: str, partitions: int) -> None:
    """Wait until every broker reports this partition count for the topic; 0 means that the topic is absent.

    The response to a change comes when one broker has applied it, but the tools may query any broker.
    """
    for broker in cluster.brokers.values():
        with Kafka(f"{broker.host}:{broker.port}") as kafka:

            def known() -> int:
                return len(kafka.leaders(topic)) if topic in kafka.topics() else 0

            wait_until(lambda: known() == partitions, f"broker {broker.id} knows {topic}")


def test_metadata_quorum_describe(cluster: Cluster, tools: JavaTools) -> None:
    controller = active_controller(cluster)
    described = ("describe", "--status"), ("describe", "--replication")
    status, replication = (
        tools.run("MetadataQuorumCommand", "--bootstrap-server", cluster.bootstrap_servers, *description)
        for description in described
    )
    lines = {name: text.strip() for name, _, text in (line.partition(":") for line in status.splitlines())}
    assert int(lines["LeaderId"]) == controller
    assert int(lines["HighWatermark"]) > 0
    assert [f'"id": {n}' in lines["CurrentVoters"] for n in cluster.brokers] == [True] * 3
    assert lines["CurrentObservers"] == "[]"
    rows = [row.split() for row in replication.splitlines()[1:]]
    assert {(int(row[0]), row[-1]) for row in rows} == {
        (n, "Leader" if n == controller else "Follower") for n in cluster.brokers
    }


def test_active_controller_is_removed_and_added_again(
    cluster: Cluster, tools: JavaTools, data: Path, tmp_path: Path
) -> None:
    command = ("MetadataQuorumCommand", "--bootstrap-server", cluster.bootstrap_servers)
    node = Plan.load(str(data / PLAN_FILE)).node(active_controller(cluster))

    def roles() -> dict[int, str]:
        rows = [row.split() for row in tools.run(*command, "describe", "--replication").splitlines()[1:]]
        return {int(row[0]): row[-1] for row in rows if row[5] != "-1"}

    directory_id = uuid_to_text(node.directory_id)
    which = ("--controller-id", str(node.id), "--controller-directory-id", directory_id)
    gone = tools.run(*command, "remove-controller", *which)
    assert gone == f"Removed KRaft controller {node.id} with directory id {directory_id}\n"
    wait_until(lambda: active_controller(cluster) != node.id, "another controller is active")
    wait_until(lambda: roles().get(node.id) == "Observer", "the removed controller is an observer")
    topic = cluster.kafka.topic()
    assert topic in cluster.kafka.topics()
    properties = tmp_path / "server.properties"
    properties.write_text(
        f"node.id={node.id}\nprocess.roles=broker,controller\nlog.dirs={node.directory}\n"
        f"listeners=PLAINTEXT://{node.host}:{node.port},CONTROLLER://{node.host}:{node.controller_port}\n"
        "controller.listener.names=CONTROLLER\n"
    )
    added = tools.run(*command, "--command-config", str(properties), "add-controller")
    assert added.startswith(f"Added controller {node.id} with directory id {directory_id} and endpoints: CONTROLLER://")
    wait_until(lambda: sorted(roles().values()) == ["Follower", "Follower", "Leader"], "all three nodes are voters")


def test_elections(cluster: Cluster, tools: JavaTools) -> None:
    topic = put_leader_on(cluster, 2)
    cluster.brokers[2].kill()
    wait_until(lambda: leader(cluster, topic) != 2, "another broker leads")
    cluster.brokers[2].restart()
    wait_for_isr(cluster, topic)
    description = ("--election-type", "preferred", "--topic", topic, "--partition", "0")
    done = tools.run("LeaderElectionCommand", "--bootstrap-server", cluster.bootstrap_servers, *description)
    assert f"Successfully completed leader election (PREFERRED) for partitions {topic}-0" in done
    wait_until(lambda: leader(cluster, topic) == 2, "the preferred leader leads")
    wait_until_all_in_sync(cluster)  # preferred leaders must be in the ISR
    again = tools.run(
        "LeaderElectionCommand", "--bootstrap-server", cluster.bootstrap_servers, "--election-type", "preferred",
        "--all-topic-partitions",
    )  # fmt: skip
    assert "Error" not in again


def test_the_cluster_and_its_features(cluster: Cluster, tools: JavaTools) -> None:
    servers = ("--bootstrap-server", cluster.bootstrap_servers)
    assert "Cluster ID: " in tools.run("ClusterTool", "cluster-id", *servers)
    endpoints = tools.run("ClusterTool", "list-endpoints", *servers)
    assert all(f"{broker.port}" in endpoints for broker in cluster.brokers.values())
    features = tools.run("FeatureCommand", *servers, "describe")
    row = next(line for line in features.splitlines() if "metadata.version" in line)
    assert "FinalizedVersionLevel: 4.4-IV2" in row


def test_reassignment_is_generated_executed_and_cancelled(cluster: Cluster, tools: JavaTools, tmp_path: Path) -> None:
    topic, servers = "to-move", ("--bootstrap-server", cluster.bootstrap_servers)
    tools.run("TopicCommand", *servers, "--create", "--topic", topic, "--replica-assignment", "1")
    wait_for_metadata(cluster, topic, 1)
    topics, plan = tmp_path / "topics.json", tmp_path / "plan.json"
    topics.write_text(json.dumps({"version": 1, "topics": [{"topic": topic}]}))
    wanted = ("--topics-to-move-json-file", str(topics), "--broker-list", "3", "--generate")
    plan.write_text(tools.run(REASSIGN, *servers, *wanted).splitlines()[-1])
    for _ in range(3):
        cluster.kafka.produce(topic, bytes(900_000))
    reassign = (REASSIGN, *servers, "--reassignment-json-file", str(plan))
    tools.run(*reassign, "--execute", "--throttle", "1")
    assert f"{topic}-0: replicas: 3,1. adding: 3. removing: 1." in tools.run(REASSIGN, *servers, "--list")
    assert f"Successfully cancelled partition reassignment for: {topic}-0" in tools.run(*reassign, "--cancel")
    assert "No partition reassignments found." in tools.run(REASSIGN, *servers, "--list")
    wait_until(lambda: cluster.kafka.replicas(topic) == [1], "the original assignment is restored")


def test_dead_broker_can_be_unregistered(cluster: Cluster, tools: JavaTools) -> None:
    servers = ("--bootstrap-server", cluster.bootstrap_servers)

    def states() -> dict[str, str]:
        listed = tools.run("ClusterTool", "list-endpoints", *servers, "--include-fenced-brokers")
        return {row.split()[0]: row.split()[4] for row in listed.splitlines()[1:]}

    cluster.brokers[3].kill()
    wait_until(lambda: states() == {"1": "unfenced", "2": "unfenced", "3": "fenced"}, "broker 3 is fenced")
    assert tools.run("ClusterTool", "unregister", *servers, "--id", "3") == "Broker 3 is no longer registered.\n"
    wait_until(lambda: states().keys() == {"1", "2"}, "broker 3 is unregistered")
    cluster.brokers[3].restart()
    wait_until_all_in_sync(cluster)


def test_api_versions_offsets_and_client_metrics_tools(cluster: Cluster, tools: JavaTools, tmp_path: Path) -> None:
    topic = cluster.kafka.topic()
    cluster.kafka.produce(topic, *map(str, range(10)))
    wait_for_metadata(cluster, topic, 1)
    offsets = tmp_path / "offsets.json"
    offsets.write_text(json.dumps({"version": 1, "partitions": [{"topic": topic, "partition": 0, "offset": 4}]}))
    metrics = ("--name", "all", "--metrics", "org.apache.kafka.", "--interval", "30000")
    for tool, arguments, expected in (
        ("BrokerApiVersionsCommand", (), "Produce(0): 0 to 13 [usable: 13]"),
        ("DeleteRecordsCommand", ("--offset-json-file", str(offsets)), f"partition: {topic}-0\tlow_watermark: 4"),
        ("GetOffsetShell", ("--topic", topic, "--time", "earliest"), f"{topic}:0:4\n"),
        ("GetOffsetShell", ("--topic", topic, "--time", "latest"), f"{topic}:0:10\n"),
        ("ClientMetricsCommand", ("--alter", *metrics), "Altered client metrics config for all."),
        ("ClientMetricsCommand", ("--describe",), "metrics=org.apache.kafka."),
        ("ClientMetricsCommand", ("--delete", "--name", "all"), "Deleted client metrics config for all."),
    ):
        output = tools.run(tool, "--bootstrap-server", cluster.bootstrap_servers, *arguments)
        assert expected in output, f"{tool} {arguments}: {output}"
        if "--alter" in arguments:  # the next command may query any broker
            address = cluster.bootstrap_servers.split(",")[0]
            wait_for_configs(address, ConfigResourceType.CLIENT_METRICS, "all", {"metrics": "org.apache.kafka."})


def test_the_metadata_log_and_its_snapshots(cluster: Cluster, tools: JavaTools, data: Path) -> None:
    for number in range(30):
        cluster.kafka.topic(f"many-{number}", partitions=3)

    def dump(*files: Path) -> str:
        names = ",".join(map(str, files))
        dumped = tools.run("DumpLogSegments", DECODER, "--deep-iteration", "--files", names)
        _assert_content(dumped)
        return dumped

    for broker in cluster.brokers.values():
        home = data / str(broker.id) / "__cluster_metadata-0"
        wait_until(
            partial(_has_all_record_types, home, dump), f"every kind of record is in the log of broker {broker.id}"
        )
        wait_until(
            partial(_has_snapshot_of, "many-0", home, dump),
            f"broker {broker.id} has a snapshot that contains the new topics",
        )
        for path in _snapshots(home):
            dumped = dump(path)
            assert "SnapshotHeader" in dumped
            assert "SnapshotFooter" in dumped
        assert dumped.count("REGISTER_BROKER_RECORD") == 3
        dumped = dump(home / f"{'0' * 20}-{'0' * 10}.checkpoint")
        assert "SnapshotHeader" in dumped
        assert "SnapshotFooter" in dumped
        assert "KRaftVoters" in dumped


KINDS = ("LeaderChange", "REGISTER_BROKER_RECORD", "REGISTER_CONTROLLER_RECORD", "TOPIC_RECORD", "NO_OP")


def _has_all_record_types(home: Path, dump: Callable[..., str]) -> bool:
    dumped = dump(*sorted(home.glob("*.log")))
    return all(kind in dumped for kind in KINDS)


def _has_snapshot_of(topic: str, home: Path, dump: Callable[..., str]) -> bool:
    found = _snapshots(home)
    return bool(found) and topic in dump(found[-1])


def _snapshots(home: Path) -> list[Path]:
    """Return the snapshots, oldest first, without the bootstrap checkpoint."""
    return [path for path in sorted(home.glob("*.checkpoint")) if not path.name.startswith("0" * 20)]


def _assert_content(dumped: str) -> None:
    for complaint in ("Could not decode", "isvalid: false", "Exception", "corrupt"):
        assert complaint not in dumped, dumped[max(dumped.index(complaint) - 500, 0) :][:1500]
