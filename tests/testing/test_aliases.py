"""Public names that were renamed remain available under their earlier names."""

from __future__ import annotations

import pytest

from blumfeld import testing
from blumfeld.client import errors
from blumfeld.client.cluster import ClusterClient
from blumfeld.console import texts
from blumfeld.console.tables import Table
from blumfeld.console.visit import Visit
from blumfeld.control.client import Control
from blumfeld.testing import Cluster, Kafka, simulation
from blumfeld.testing.faults.disk import Disk
from blumfeld.testing.simulation.network import Network

ALIASES: list[tuple[object, str, str]] = [
    (testing, "ControlRefused", "ControlError"),
    (errors, "LinkError", "NodeConnectionError"),
    (ClusterClient, "patience_s", "retry_timeout_s"),
    (Control, "ask", "call"),
    (Control, "tell", "send"),
    (Kafka, "another", "with_timeout"),
    (Kafka, "made_topics", "created_topics"),
    (Cluster, "forget_requests", "clear_requests"),
    (Cluster, "troubles", "cluster_faults"),
    (Disk, "fails", "fail"),
    (simulation, "Running", "RemoteTask"),
    (simulation, "Stuck", "Deadlock"),
    (simulation.World, "trouble", "inject_faults"),
    (simulation.World, "calm", "stop_faults"),
    (simulation.World, "tell", "log"),
    (simulation.Universe, "tell", "log"),
    (simulation.Universe, "story", "event_log"),
    (simulation.Universe, "note", "record_event"),
    (simulation.Host, "begin", "ensure_process"),
    (Network, "way", "link"),
    (texts, "span", "duration"),
    (texts, "moment", "timestamp"),
    (Table, "heads", "headers"),
    (Table, "others", "other_params"),
    (Visit, "is_let_in", "is_authenticated"),
    (Visit, "is_our_form", "has_valid_csrf_token"),
    (Visit, "changed", "invalidate"),
    (Visit, "show", "render"),
]


@pytest.mark.parametrize(("owner", "old", "new"), ALIASES, ids=[old for _, old, _ in ALIASES])
def test_earlier_name_is_an_alias(owner: object, old: str, new: str) -> None:
    assert getattr(owner, old) is getattr(owner, new)


def test_left_is_an_alias_of_leaks() -> None:
    universe = simulation.Universe(seed=1)
    try:
        node = simulation.SimulatedCluster(universe).nodes[1]
        assert node.left is node.leaks
    finally:
        universe.close()
