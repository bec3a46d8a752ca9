"""Tests growing a quorum from one to three controllers, removing voters, and replacing lost disks."""

from __future__ import annotations

import json
import os
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from blumfeld.node.formatting import METADATA_DIRECTORY
from blumfeld.node.plan import PLAN_FILE
from blumfeld.node.ports import free_port
from blumfeld.protocol.messages.api_versions import ApiVersionsRequest
from blumfeld.protocol.messages.update_features import UpdateFeaturesRequest
from blumfeld.protocol.primitives import ZERO_UUID
from blumfeld.testing import Cluster, Kafka
from tests.cli.shell import blumfeld
from tests.cluster_e2e.helpers import wait_for_isr
from tests.helpers.forked_broker import ForkedBroker
from tests.helpers.waiting import wait_until
from tests.node.quorum_requests import HOST, ask, voters

pytestmark = pytest.mark.slow


READY_S = 60.0
FIRST, SECOND, THIRD = 1, 2, 3


class GrowingCluster:
    """A cluster that starts as `blumfeld up --data shop`, and the nodes that join it."""

    def __init__(self, home: Path) -> None:
        self.home = home
        self.processes: dict[int, ForkedBroker] = {}
        taken: set[int] = set()
        self.ports = {(node, name): self._port(taken) for node in (1, 2, 3) for name in ("PLAINTEXT", "CONTROLLER")}

    def _port(self, taken: set[int]) -> int:
        taken.add(port := free_port(HOST, taken))
        return port

    def write(self, node: int) -> str:
        """Write the node's properties as shown in the quorum guide and return the path."""
        listeners = ",".join(f"{name}://{HOST}:{self.ports[node, name]}" for name in ("PLAINTEXT", "CONTROLLER"))
        lines = [
            f"listeners={listeners}",
            "controller.listener.names=CONTROLLER",
            "controller.quorum.fetch.timeout.ms=1000",
        ]
        if node != FIRST:
            lines += [
                f"node.id={node}",
                "controller.quorum.bootstrap.servers="
                + ",".join(f"{HOST}:{self.ports[other, 'CONTROLLER']}" for other in (1, 2, 3) if other != node),
                "controller.quorum.auto.join.enable=true",
                f"log.dirs={self.home / f'shop-{node}'}",
            ]
        path = self.home / f"{node}.properties"
        path.write_text("\n".join(lines) + "\n")
        return str(path)

    def start(self, node: int, *arguments: str, cluster_id: str = "", wait: bool = True) -> None:
        process = self.processes[node] = ForkedBroker(
            ["up", *arguments], ready_file=str(self.home / f"{node}.ready"), log_file=str(self.home / f"{node}.log")
        )
        process.start({**os.environ, "CLUSTER_ID": cluster_id} if cluster_id else None)
        if wait:
            process.wait_ready(READY_S)

    def voters(self, at: int) -> dict[int, bytes]:
        return voters(self.ports[at, "PLAINTEXT"])


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[GrowingCluster]:
    shop = GrowingCluster(tmp_path)
    yield shop
    for process in shop.processes.values():
        process.kill()


def test_one_broker_grows_to_three_controllers(shop: GrowingCluster, tmp_path: Path) -> None:
    data = ("--data", str(tmp_path / "shop"))
    port = shop.ports[FIRST, "PLAINTEXT"]
    shop.start(FIRST, *data, "--port", str(port))
    with Kafka(f"{HOST}:{port}") as kafka:
        kafka.topic("orders")
        kafka.produce("orders", b"one")
    assert shop.processes[FIRST].stop() == 0
    shop.start(FIRST, *data, "--config", shop.write(FIRST))
    cluster_id = json.loads((tmp_path / "shop" / PLAN_FILE).read_text())["cluster_id"]
    for node in (SECOND, THIRD):
        shop.start(node, "--config", shop.write(node), cluster_id=cluster_id)
    wait_until(lambda: shop.voters(at=SECOND).keys() == {1, 2, 3}, "all three nodes are voters")

    def quorum(*arguments: str) -> dict[int, str]:
        command = ("quorum", "-b", f"{HOST}:{shop.ports[SECOND, 'PLAINTEXT']}", "--json", *arguments)
        done = blumfeld(*command)
        assert done.returncode == 0, done.stderr
        return {row["node"]: row["role"] for row in json.loads(done.stdout)}

    assert sorted(quorum().values()) == ["leader", "voter", "voter"]
    gone = quorum("--remove", str(FIRST))
    assert "leader" in (gone[SECOND], gone[THIRD])
    assert gone.get(FIRST) in ("observer", None)
    with Kafka(f"{HOST}:{shop.ports[THIRD, 'PLAINTEXT']}", timeout_s=READY_S) as kafka:
        assert [record.value for record in kafka.consume("orders")] == [b"one"], (
            "the removed voter must keep serving as a broker"
        )
        kafka.topic("more")

    wait_until(lambda: quorum().get(FIRST) == "observer", "node 1 is an observer")
    assert quorum("--add", f"{FIRST}@{HOST}:{shop.ports[FIRST, 'CONTROLLER']}")[FIRST] == "voter"
    lost = shop.voters(at=SECOND)[THIRD]
    shop.processes[THIRD].kill()
    shutil.rmtree(tmp_path / "shop-3")
    shop.start(THIRD, "--config", shop.write(THIRD), cluster_id=cluster_id)
    wait_until(
        lambda: shop.voters(at=SECOND).get(THIRD) not in (lost, None),
        "node 3 is a voter with its new directory ID",
    )
    for node in (THIRD, FIRST, SECOND):
        assert shop.processes[node].stop() == 0
        assert "Traceback" not in shop.processes[node].tail(1000)


def test_voter_that_lost_its_directory_rejoins_with_a_new_directory_id(tmp_path: Path) -> None:
    """Its earlier votes were lost with the directory, so it must not keep its old voter identity."""
    with Cluster(brokers=3, data=tmp_path, timeout_s=READY_S) as cluster:
        topic = cluster.kafka.topic(partitions=3)
        wait_for_isr(cluster, topic)
        before = voters(cluster.brokers[1].port)
        cluster.brokers[3].kill()
        shutil.rmtree(tmp_path / "3")
        cluster.brokers[3].restart()
        wait_until(
            lambda: voters(cluster.brokers[1].port).get(3) not in (before[3], None),
            "node 3 has a new directory ID",
        )
        after = voters(cluster.brokers[1].port)
        assert {**after, 3: before[3]} == before
        for partition in range(3):
            wait_for_isr(cluster, topic, partition=partition)


def test_the_first_node_of_a_grown_cluster_fetches_its_lost_metadata(tmp_path: Path) -> None:
    """As the only initial voter, it could elect itself and rename its partition logs to stray logs."""
    first = free_port(HOST)
    with Cluster(ports=[first], data=tmp_path, timeout_s=READY_S) as cluster:
        topic = cluster.kafka.topic()
        cluster.kafka.produce(topic, "kept")
    ports = f"{first},{free_port(HOST, {first})}"
    grown = blumfeld("run", "--data", str(tmp_path), "--grow", "--ports", ports, "--", sys.executable, "-c", "")
    assert grown.returncode == 0, grown.stderr
    with Cluster(2, data=tmp_path, timeout_s=READY_S) as cluster:
        wait_until(lambda: voters(first).keys() == {FIRST, SECOND}, "both nodes are voters")
        cluster.kafka.topic()  # Once this is committed, the second node has the new voter set too.
    shutil.rmtree(tmp_path / str(FIRST) / METADATA_DIRECTORY)
    with Cluster(2, data=tmp_path, timeout_s=READY_S) as cluster:
        assert not list(tmp_path.glob("*/*-stray"))
        cluster.kafka.assert_produced(topic, "kept")


def start_static(shop: GrowingCluster, *nodes: int) -> None:
    """Start combined nodes that form a static quorum with `controller.quorum.voters`."""
    addresses = {node: f"{HOST}:{shop.ports[node, 'CONTROLLER']}" for node in nodes}
    for node in nodes:
        settings = {
            "node.id": str(node),
            "listeners": f"PLAINTEXT://{HOST}:{shop.ports[node, 'PLAINTEXT']},CONTROLLER://{addresses[node]}",
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.voters": ",".join(f"{voter}@{address}" for voter, address in addresses.items()),
            "log.dirs": str(shop.home / f"static-{node}"),
        }
        arguments = [part for name, value in settings.items() for part in ("--set", f"{name}={value}")]
        shop.start(node, *arguments, wait=False)
    for node in nodes:
        shop.processes[node].wait_ready(READY_S)


def kraft_version(port: int) -> int:
    features = ask(port, ApiVersionsRequest(client_software_name="t", client_software_version="1"))
    return {f.name: f.max_version_level for f in features.finalized_features}.get("kraft.version", 0)


def raise_kraft_version(port: int, *, validate_only: bool = False) -> str | None:
    """Upgrade kraft.version to 1. Return the error message, or None on success."""
    update = UpdateFeaturesRequest.FeatureUpdate(feature="kraft.version", max_version_level=1, upgrade_type=1)
    response = ask(port, UpdateFeaturesRequest(feature_updates=[update], validate_only=validate_only))
    return response.error_message if response.error_code else None


def test_static_quorum_upgrades_to_a_dynamic_quorum(shop: GrowingCluster) -> None:
    port = shop.ports[FIRST, "PLAINTEXT"]
    start_static(shop, FIRST)
    assert voters(port) == {FIRST: ZERO_UUID}
    assert raise_kraft_version(port, validate_only=True) is None
    assert kraft_version(port) == 0
    assert raise_kraft_version(port) is None
    assert kraft_version(port) == 1
    assert ZERO_UUID not in voters(port).values()
    assert shop.processes[FIRST].stop() == 0
    start_static(shop, FIRST)
    assert kraft_version(port) == 1
    assert ZERO_UUID not in voters(port).values()


@pytest.mark.full
def test_three_static_voters_report_directory_ids_for_the_upgrade(shop: GrowingCluster) -> None:
    port = shop.ports[FIRST, "PLAINTEXT"]
    start_static(shop, 1, 2, 3)
    error = raise_kraft_version(port)
    assert error is None or "has not reported its directory id" in error
    wait_until(lambda: raise_kraft_version(port) is None, "the upgrade succeeds")
    known = voters(port)
    assert len(set(known.values()) - {ZERO_UUID}) == 3
    done = blumfeld("quorum", "-b", f"{HOST}:{port}", "--remove", "3")
    assert done.returncode == 0, done.stderr
    assert voters(port) == {1: known[1], 2: known[2]}
