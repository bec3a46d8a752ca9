"""The suite that `test_rule.py` runs for each case. It reads the case from a variable, and uses only public names."""

import json
import os
from contextlib import suppress

import pytest
from services import GROUP, INPUT, OUTPUT, Service

from blumfeld.testing import Cluster, Kafka, RequestFailed

CASE = json.loads(os.environ["ISOLATION_CASE"])
USES_PLUGIN = CASE["mode"] in ("topics", "reset")
PATIENCE_S = 30
FIXTURES = {
    "kafka first": ["kafka", "topic", "service"],
    "kafka last": ["topic", "service", "kafka"],
    "kafka on request": ["topic", "service"],
}
pytestmark = pytest.mark.usefixtures(*FIXTURES[CASE["order"]])

if not USES_PLUGIN:

    @pytest.fixture
    def kafka(cluster):
        return cluster.kafka


@pytest.fixture(scope="session")
def cluster(request):
    if USES_PLUGIN:
        yield request.getfixturevalue("kafka_broker")
    else:
        with Cluster() as own:
            yield own


@pytest.fixture(autouse=True)
def between_tests(cluster):
    """Do what `setUp` does under unittest."""
    if CASE["mode"] == "Cluster.isolated":
        with cluster.isolated():
            yield
        return
    if CASE["mode"] == "Cluster.reset":
        cluster.reset()
    yield


def create_if_missing(cluster):
    with Kafka(cluster.bootstrap_servers) as admin, suppress(RequestFailed):
        admin.topic(INPUT)


@pytest.fixture
def topic(cluster):
    if CASE["creator"] == "fixture":
        create_if_missing(cluster)


@pytest.fixture(scope=CASE["scope"])
def service(cluster):
    service = Service(cluster.bootstrap_servers, CASE["client"], is_blocking=CASE["style"] == "blocking")
    if CASE["scope"] != "function":
        yield service  # the first test starts it, because a topic that it created now would outlive the tests
        return
    service.start()
    yield service
    service.stop()


# The counts put an old position at, before and after the end of the new log.
@pytest.mark.parametrize(
    ("name", "count"), [("first", 1), ("equal", 2), ("silent", 1), ("idle", 1), ("more", 4), ("last", 1)]
)
def test_orders(request, cluster, service, name, count):
    kafka = request.getfixturevalue("kafka")
    service.received, service.is_silent = [], name == "silent"
    service.start()
    if name == "idle" and CASE["scope"] != "function":  # the service's topics stay empty
        assert OUTPUT not in kafka.topics()
        return
    if CASE["creator"] == "test":
        create_if_missing(cluster)
    values = [f"order {number}".encode() for number in range(count + 1)]
    kafka.produce(INPUT, *values[:-1])
    # A consumer reads records again when it rejoins, so any duplicate precedes the record that follows its assignment.
    kafka.wait_for_assignment(GROUP, timeout=PATIENCE_S)
    kafka.produce(INPUT, values[-1])
    kafka.wait_until(lambda: (count, values[-1]) in service.received, timeout=PATIENCE_S)
    assert service.received == list(enumerate(values))
    assert [record.value for record in kafka.consume(INPUT)] == values
    if name == "last" and CASE["scope"] != "function":
        service.stop()
    kafka.assert_produced(OUTPUT, values[0], timeout=0.1 if service.is_silent else PATIENCE_S)
    assert [record.value for record in kafka.consume(OUTPUT)] == values
