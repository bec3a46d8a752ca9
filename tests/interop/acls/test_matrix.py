"""Checks that authorization errors match those of Apache Kafka's StandardAuthorizer.

`recorded.json` holds Apache Kafka's responses; `python -m tests.interop.acls` records them again. `make test-full`
compares the recording with a running Apache Kafka.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from blumfeld.node.ports import free_port
from blumfeld.testing import Cluster
from tests.interop.acls.matrix import RECORDED, ROWS, SETTINGS, run_matrix, run_matrix_on_kafka

HOST = "127.0.0.1"
KNOWN_DIFFERENCES = {"describe passwords": {"stranger": {"error_code": "CLUSTER_AUTHORIZATION_FAILED"}}}
"""Known differences. Apache Kafka never responds to an unauthorized request that names no users."""


def recorded() -> dict[str, dict[str, Any]]:
    responses: dict[str, dict[str, Any]] = json.loads(RECORDED.read_text())
    return responses


def test_every_row_has_a_recorded_response() -> None:
    assert set(recorded()) == {row.name for row in ROWS}


@pytest.mark.slow
def test_authorization_results_match_apache_kafka() -> None:
    port = free_port(HOST)
    listeners = {
        "listeners": f"PLAINTEXT://{HOST}:0,CONTROLLER://{HOST}:{port}",
        "controller.listener.names": "CONTROLLER",
    }
    with Cluster(profile="none", config={**SETTINGS, **listeners}) as cluster:
        responses = run_matrix(cluster.bootstrap_servers, f"{HOST}:{port}")
    assert responses == {name: {**theirs, **KNOWN_DIFFERENCES.get(name, {})} for name, theirs in recorded().items()}


@pytest.mark.java
@pytest.mark.full
def test_recording_matches_running_apache_kafka(tmp_path: Path) -> None:
    assert run_matrix_on_kafka(tmp_path) == recorded()
