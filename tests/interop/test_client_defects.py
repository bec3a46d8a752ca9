"""Reproduces a defect of `docs/reference/client-defects.md`, and checks the report and the workaround."""

import pytest

from blumfeld.checks.chaos.explanations import analyse
from blumfeld.testing import Cluster
from tests.interop.node import run_node


@pytest.mark.interop
def test_the_kafkajs_defect_is_named_behind_a_custom_client_id():
    with Cluster() as cluster:
        control = cluster.control()
        job = {"broker": cluster.bootstrap_servers, "clientId": "shop", "topic": cluster.kafka.topic("orders")}
        control.call("evidence/start")
        control.call("faults/add", api="END_TXN", times=1, error="COORDINATOR_LOAD_IN_PROGRESS")
        assert run_node("failed_commit.js", job) == "GROUP_LOAD_IN_PROGRESS"
        assert [cause["kind"] for cause in analyse([control.call("evidence")])["causes"]] == ["client defect"]
        assert run_node("failed_commit.js", job) is None
        [record] = cluster.kafka.consume("orders", read_committed=True, count=1)
        assert record.offset == 2  # after the aborted record and its marker
