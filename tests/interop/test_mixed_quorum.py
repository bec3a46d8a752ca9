"""Tests that Apache Kafka and Blumfeld controllers can replace each other in a quorum (KIP-853)."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from blumfeld.protocol.messages.add_raft_voter import AddRaftVoterRequest
from blumfeld.protocol.messages.remove_raft_voter import RemoveRaftVoterRequest
from blumfeld.storage.directories.checkpoint import META_PROPERTIES, decode_properties
from tests.helpers.forked_broker import ForkedBroker
from tests.helpers.waiting import wait_until
from tests.interop.java_tools import tool
from tests.interop.kafka_controller import CLUSTER_ID, HOST, NAME, kafka_controller
from tests.interop.mixed_cluster import CONTROLLER, OURS, READY_S, Ports
from tests.launch.clusters.roles import formatted
from tests.launch.trio import voters_known_at
from tests.node.quorum_requests import ask, voters

pytestmark = [pytest.mark.java, pytest.mark.full]

QUORUM = "org.apache.kafka.tools.MetadataQuorumCommand"


class Quorum:
    """A quorum in which node 1 runs Apache Kafka and node 5 runs Blumfeld."""

    def __init__(self, home: Path) -> None:
        self.home = home
        self.ports = Ports(CONTROLLER, OURS)
        self.bootstrap = ",".join(f"{HOST}:{self.ports[node]}" for node in (CONTROLLER, OURS))
        self.properties = home / "ours.properties"
        self.properties.write_text(
            f"node.id={OURS}\nprocess.roles=controller\nlisteners={NAME}://{HOST}:{self.ports[OURS]}\n"
            f"controller.listener.names={NAME}\ncontroller.quorum.bootstrap.servers={self.bootstrap}\n"
            f"log.dirs={home / 'ours'}\n"
        )
        self.directories = {CONTROLLER: home / "kafka" / "data", OURS: home / "ours"}
        self.files = {CONTROLLER: home / "kafka" / "server.properties", OURS: self.properties}

    @contextmanager
    def ours(self, *options: str) -> Iterator[ForkedBroker]:
        process = ForkedBroker(
            ["up", "--config", str(self.properties), *options],
            ready_file=str(self.home / "ready"),
            log_file=str(self.home / "log"),
        )
        process.start()
        try:
            process.wait_ready(READY_S)
            yield process
        finally:
            code = process.stop()
        assert code == 0
        assert "Traceback" not in process.tail(1000)

    def voters(self) -> set[int]:
        """Return the voter IDs that the leader reports."""
        return set().union(*(voters_known_at(self.ports[node]) for node in (CONTROLLER, OURS)))

    def add(self, node: int) -> None:
        tool(
            QUORUM,
            "--bootstrap-controller",
            self.bootstrap,
            "--command-config",
            str(self.files[node]),
            "add-controller",
        )
        wait_until(lambda: self.voters() == {CONTROLLER, OURS}, f"node {node} is a voter")

    def remove(self, node: int) -> None:
        directory_id = decode_properties((self.directories[node] / META_PROPERTIES).read_bytes())["directory.id"]
        which = ("--controller-id", str(node), "--controller-directory-id", directory_id)
        tool(QUORUM, "--bootstrap-controller", self.bootstrap, "remove-controller", *which)
        wait_until(lambda: self.voters() == {CONTROLLER, OURS} - {node}, f"node {node} is no longer a voter")


def invalid_change_errors(port: int) -> list[int]:
    """Return the error codes with which a sole voter rejects invalid voter changes."""
    ((node, directory_id),) = voters(port).items()
    other = b"another directory"[:16]
    listeners = [AddRaftVoterRequest.Listener(name=NAME, host=HOST, port=port)]
    return [
        *(
            ask(
                port,
                AddRaftVoterRequest(
                    cluster_id=None, timeout_ms=10_000, voter_id=node, voter_directory_id=directory, listeners=listeners
                ),
            ).error_code
            for directory in (directory_id, other)
        ),
        *(
            ask(
                port, RemoveRaftVoterRequest(cluster_id=None, voter_id=voter_id, voter_directory_id=directory)
            ).error_code
            for voter_id, directory in ((77, other), (node, other), (node, directory_id))
        ),
    ]


def test_apache_kafka_and_blumfeld_controllers_replace_each_other(tmp_path: Path) -> None:
    quorum = Quorum(tmp_path)
    formatted("--cluster-id", CLUSTER_ID, "--config", str(quorum.properties), "--no-initial-controllers")
    options = {"controller_quorum_bootstrap_servers": quorum.bootstrap}
    with kafka_controller(tmp_path / "kafka", quorum.ports[CONTROLLER], "--standalone", **options):
        with quorum.ours():
            wait_until(lambda: quorum.voters() == {CONTROLLER}, "the Apache Kafka controller is the only voter")
            errors = invalid_change_errors(quorum.ports[CONTROLLER])
            quorum.add(OURS)
            quorum.remove(CONTROLLER)  # removing the leader makes the Blumfeld controller the leader
            assert invalid_change_errors(quorum.ports[OURS]) == errors == [126, 126, 127, 127, 127]
            quorum.add(CONTROLLER)
            quorum.remove(OURS)
        with quorum.ours("--set", "controller.quorum.auto.join.enable=true"):
            wait_until(
                lambda: quorum.voters() == {CONTROLLER, OURS},
                "the Blumfeld controller has joined automatically",
            )
            quorum.remove(CONTROLLER)
    assert not quorum.voters() & {CONTROLLER}
