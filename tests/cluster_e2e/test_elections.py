"""Preferred leader election on request."""

from __future__ import annotations

import pytest

from bench.steady import SteadyProducer
from blumfeld.testing import Cluster
from tests.cluster_e2e.helpers import assert_exact, elect_preferred_leaders, leader, put_leader_on, wait_for_isr
from tests.helpers.waiting import wait_until


@pytest.mark.slow
def test_preferred_election_restores_the_preferred_leader(cluster: Cluster) -> None:
    topic = put_leader_on(cluster, 2)
    wait_for_isr(cluster, topic)
    with SteadyProducer(cluster.bootstrap_servers, topic) as producer:
        producer.wait_for_acks(20)
        cluster.brokers[2].kill()
        wait_until(lambda: leader(cluster, topic) != 2, "another broker leads")
        cluster.brokers[2].restart()
        wait_for_isr(cluster, topic)
        assert leader(cluster, topic) != 2  # the automatic rebalance is not due yet
        assert elect_preferred_leaders(cluster) >= 1
        wait_until(lambda: leader(cluster, topic) == 2, "the preferred leader leads again")
        producer.wait_for_acks(50)
    assert_exact(cluster, topic, producer)
