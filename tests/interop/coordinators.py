"""Finds and restarts the coordinator of a group or transaction."""

from __future__ import annotations

import threading

from blumfeld.protocol.messages.find_coordinator import FindCoordinatorRequest
from blumfeld.testing import Cluster, Kafka
from tests.helpers.raw import Raw


def coordinator_of(kafka: Kafka, key: str, kind: int) -> int:
    """Return the ID of the broker that coordinates a group (key type 0) or a transactional ID (key type 1)."""
    responses = []

    def found() -> bool:
        with Raw(kafka.bootstrap_servers.split(",")[0]) as raw:
            responses.append(raw.ask(FindCoordinatorRequest(key_type=kind, coordinator_keys=[key]), 4).coordinators[0])
        return not responses[-1].error_code

    kafka.wait_until(found, f"{key} has a coordinator")
    return int(responses[-1].node_id)


def kill_and_restart(cluster: Cluster, broker: int, before: threading.Thread | None = None) -> threading.Thread:
    """Wait for the restart `before`, kill the broker, and return a thread that restarts it after 2 s."""
    if before is not None:
        before.join()
    cluster.brokers[broker].kill()
    restarting = threading.Timer(2, cluster.brokers[broker].restart)
    restarting.start()
    return restarting
