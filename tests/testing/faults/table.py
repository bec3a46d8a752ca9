"""Every public fault and clock change, and the suite in which a plain test follows each of them.

`test_next_test.py` runs the suite in each isolation mode. Every wait lasts an hour, so one that is left fails a test.
"""

from collections.abc import Callable
from contextlib import nullcontext, suppress
from typing import NamedTuple

import pytest

from blumfeld.protocol.keys import ApiKey, request_class
from tests.helpers.raw import Closed, Raw, framed

HOUR_S = 3600
REQUEST = framed(request_class(ApiKey.API_VERSIONS)(), 0, 0)


class Row(NamedTuple):
    """A fault. `covers` is its method, or its keyword of `Cluster.fault`. `inject` takes a cluster and a topic."""

    covers: str
    inject: Callable
    brokers: int = 1
    has_block: bool = True
    disconnects: bool = False


def request_fault(*, disconnects=False, **effect):
    return Row(next(iter(effect)), lambda cluster, _: cluster.fault(**effect), disconnects=disconnects)


def outage(covers, inject):
    return Row(covers, inject, has_block=False, disconnects=not covers.endswith("pause"))


def leader(cluster, topic):
    return cluster.kafka.leaders(topic)[0]


ROWS = [
    request_fault(error="UNKNOWN_SERVER_ERROR"),
    request_fault(applied=True, error="UNKNOWN_SERVER_ERROR"),
    request_fault(delay=HOUR_S),
    request_fault(throttle=HOUR_S),
    request_fault(delay=HOUR_S, throttle=HOUR_S),
    request_fault(drop="request"),
    request_fault(drop="reply", disconnects=True),
    request_fault(close="request", disconnects=True),
    request_fault(close="reply", disconnects=True),
    Row("Cluster.fault", lambda cluster, _: cluster.fault(delay=HOUR_S), brokers=3),
    Row("Clock.freeze", lambda cluster, _: cluster.clock.freeze()),
    Row("Clock.advance", lambda cluster, _: cluster.clock.advance(days=8)),
    Row("Disk.full", lambda cluster, _: cluster.broker.disk.full()),
    Row("Disk.fail", lambda cluster, _: cluster.broker.disk.fail(), disconnects=True),
    Row("Cluster.cut", lambda cluster, _: cluster.cut(1, 2), brokers=3),
    Row("Cluster.cut", lambda cluster, _: cluster.cut(1, 2, one_way=True), brokers=3),
    Row("Cluster.isolate", lambda cluster, _: cluster.isolate(1), brokers=3),
    Row("Cluster.delay", lambda cluster, _: cluster.delay(1, 2, HOUR_S), brokers=3),
    Row("Cluster.hold_isr", lambda cluster, topic: cluster.hold_isr(topic, 0, [leader(cluster, topic)]), brokers=3),
    Row(
        "Cluster.move_leader",
        lambda cluster, topic: cluster.move_leader(topic, to=leader(cluster, topic) % 3 + 1),
        brokers=3,
    ),
    outage("Cluster.pause", lambda cluster, _: cluster.pause()),
    outage("Cluster.kill", lambda cluster, _: cluster.kill()),
    outage("Cluster.restart", lambda cluster, _: cluster.restart()),
    outage("Cluster.stop", lambda cluster, _: cluster.stop()),
    outage("BrokerHandle.pause", lambda cluster, _: cluster.broker.pause()),
    outage("BrokerHandle.kill", lambda cluster, _: cluster.broker.kill()),
    outage("BrokerHandle.restart", lambda cluster, _: cluster.broker.restart()),
    outage("BrokerHandle.stop", lambda cluster, _: cluster.broker.stop()),
]

STEPS = [
    pytest.param(
        row,
        step,
        id=f"{number}-{row.covers}-{form}-{step}",
        marks=[pytest.mark.kafka(brokers=row.brokers)] if row.brokers > 1 else [],
    )
    for number, row in enumerate(sorted(ROWS, key=lambda row: row.brokers))
    for form in (("bare", "block") if row.has_block else ("bare",))
    for step in (form, "plain")
]


@pytest.fixture(scope="session")
def connections():
    """Return a list for the connection that a test leaves to the next one, as a shared service does."""
    return []


@pytest.mark.parametrize(("row", "step"), STEPS)
def test_step(kafka, connections, row, step):
    if step == "plain":
        with connections.pop() as connection:
            check_connection(connection, row)
        check_cluster(kafka)
        return
    topic = kafka.topic()
    connections.append(Raw(kafka.bootstrap_servers.split(",")[0]))
    fault = row.inject(kafka.cluster, topic)
    with fault if step == "block" else nullcontext():
        with suppress(Closed):
            connections[-1].send(REQUEST)
        if hasattr(fault, "times"):
            kafka.wait_until(lambda: fault.times)


def check_connection(connection, row):
    """Check that the request of the earlier test has its response, and that the connection serves another one."""
    with pytest.raises(Closed) if row.disconnects else nullcontext():
        connection.receive()
        connection.send(REQUEST)
        connection.receive()


def check_cluster(kafka):
    cluster = kafka.cluster
    assert cluster.faults() == []
    assert cluster.cluster_faults() == []
    for broker in cluster.brokers.values():
        clock = broker.control.call("clock")
        assert not clock["frozen"]
        assert clock["ahead_ms"] == 0
    topic = kafka.topic(config={"min.insync.replicas": len(cluster.brokers)})
    kafka.produce(topic, "tea")
    kafka.assert_produced(topic, "tea", times=1)
