"""One of three brokers is killed, paused or stopped while an idempotent producer writes with acks=all."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator

import pytest

from bench.steady import SteadyProducer
from blumfeld.testing import Cluster
from tests.cluster_e2e.conftest import CONFIG
from tests.cluster_e2e.conftest import TIMEOUT_S as START_S
from tests.cluster_e2e.helpers import active_controller, assert_exact, leader, put_leader_on, wait_for_isr
from tests.helpers.waiting import wait_until

SESSION_S = 30
TIMEOUT_S = 25.0
"""Shorter than the broker session, which failover must not wait for. `bench.cluster` measures the actual time."""


@pytest.fixture(scope="module")
def _cluster() -> Iterator[Cluster]:
    config = {**CONFIG, "broker.session.timeout.ms": str(SESSION_S * 1000)}
    with Cluster(brokers=3, config=config, timeout_s=START_S) as cluster:
        yield cluster


def a_leader(cluster: Cluster) -> tuple[int, str]:
    """Return a partition leader that is not the active controller, and its topic."""
    node = next(n for n in cluster.brokers if n != active_controller(cluster))
    return node, put_leader_on(cluster, node)


def a_leader_and_controller(cluster: Cluster) -> tuple[int, str]:
    node = active_controller(cluster)
    return node, put_leader_on(cluster, node)


def a_controller(cluster: Cluster) -> tuple[int, str]:
    """Return the active controller and a topic of which it is a follower."""
    node = active_controller(cluster)
    return node, put_leader_on(cluster, next(n for n in cluster.brokers if n != node))


def a_follower(cluster: Cluster) -> tuple[int, str]:
    """Return a follower that is not the active controller, and its topic."""
    controller = active_controller(cluster)
    victim, leading = (n for n in cluster.brokers if n != controller)
    return victim, put_leader_on(cluster, leading)


OTHER_VICTIMS = [a_leader, a_controller, a_follower]
VICTIMS_WITH_FULL_MARKS = [
    a_leader_and_controller,
    *(pytest.param(one, marks=pytest.mark.full) for one in OTHER_VICTIMS),
]


@pytest.mark.parametrize("choose", [pytest.param(a_leader_and_controller, marks=pytest.mark.readme), *OTHER_VICTIMS])
def test_kill_9_fails_over_quickly_without_losing_records(
    cluster: Cluster, choose: Callable[[Cluster], tuple[int, str]]
) -> None:
    victim, topic = choose(cluster)
    wait_for_isr(cluster, topic)
    with SteadyProducer(cluster.bootstrap_servers, topic) as producer:
        producer.wait_for_acks(50)
        killed = time.monotonic()
        cluster.brokers[victim].kill()
        wait_until(lambda: leader(cluster, topic) != victim, "another broker leads")
        wait_until(lambda: victim not in cluster.kafka.isr(topic), "the killed broker has left the ISR")
        producer.wait_for_acks(50)
        assert producer.longest_gap(killed) < TIMEOUT_S
        cluster.brokers[victim].restart()
        wait_for_isr(cluster, topic)
        producer.wait_for_acks(20)
    assert_exact(cluster, topic, producer)


@pytest.mark.parametrize("choose", VICTIMS_WITH_FULL_MARKS)
def test_controlled_shutdown_is_quick_and_loses_no_records(
    cluster: Cluster, choose: Callable[[Cluster], tuple[int, str]]
) -> None:
    victim, topic = choose(cluster)
    wait_for_isr(cluster, topic)
    with SteadyProducer(cluster.bootstrap_servers, topic) as producer:
        producer.wait_for_acks(50)
        observed = time.monotonic()
        assert cluster.brokers[victim].stop() == 0
        stopped_after = time.monotonic() - observed
        producer.wait_for_acks(50)
        assert producer.longest_gap(observed) < TIMEOUT_S
        assert stopped_after < TIMEOUT_S
        wait_for_isr(cluster, topic, [n for n in cluster.brokers if n != victim])
        cluster.brokers[victim].restart()
        wait_for_isr(cluster, topic)
        producer.wait_for_acks(20)
    assert_exact(cluster, topic, producer)


@pytest.mark.slow
@pytest.mark.parametrize("choose", VICTIMS_WITH_FULL_MARKS)
def test_briefly_paused_broker_loses_no_records(cluster: Cluster, choose: Callable[[Cluster], tuple[int, str]]) -> None:
    victim, topic = choose(cluster)
    wait_for_isr(cluster, topic)
    with SteadyProducer(cluster.bootstrap_servers, topic) as producer:
        producer.wait_for_acks(50)
        cluster.brokers[victim].pause()
        time.sleep(1.0)
        cluster.brokers[victim].resume()
        producer.wait_for_acks(200)
        wait_for_isr(cluster, topic)
        assert active_controller(cluster) in cluster.brokers
    assert_exact(cluster, topic, producer)


def test_a_killed_broker_is_back_in_the_isr_soon(cluster: Cluster) -> None:
    victim, topic = a_leader(cluster)
    for _ in range(3):
        wait_for_isr(cluster, topic)
        cluster.kafka.produce(topic, b"0")
        cluster.brokers[victim].kill()
        started = time.monotonic()
        cluster.brokers[victim].restart()
        wait_for_isr(cluster, topic)
        assert time.monotonic() - started < 2 * TIMEOUT_S
