"""Tests that faults and clock changes end with their test, and that the plugin reports what is left of them."""

import inspect
import socket
from pathlib import Path

import pytest

from blumfeld.control.endpoints import faults
from blumfeld.testing import BrokerHandle, Cluster
from blumfeld.testing.faults.clock import Clock
from blumfeld.testing.faults.disk import Disk
from blumfeld.testing.isolation import MODES
from tests.testing.faults.table import ROWS, STEPS
from tests.testing.pytest_runs import run

ROOT = Path(__file__).parents[3]
FILTERS = {"api", "topic", "partition", "client_id", "group", "times", "after", "nth", "probability", "seed"}
OTHER_METHODS = {
    Cluster: {
        *("start", "start_registry", "resume", "run", "control", "faults", "cluster_faults"),
        *("requests", "clear_requests", "isolated", "reset", "snapshot", "restore"),
    },
    BrokerHandle: {"start", "wait_ready", "resume"},
    Clock: {"resume"},
    Disk: set(),
}
"""The public methods that inject no fault."""


def test_every_fault_has_a_row():
    effects = inspect.signature(faults.add).parameters.keys() - FILTERS - {"node", "id"}
    methods = {
        method.__qualname__
        for owner, others in OTHER_METHODS.items()
        for name, method in inspect.getmembers(owner, inspect.isfunction)
        if not name.startswith("_") and method.__name__ not in others
    }
    assert {row.covers for row in ROWS} == effects | methods


@pytest.mark.slow
@pytest.mark.parametrize("mode", MODES)
def test_a_plain_test_passes_after_each_fault(tmp_path, mode):
    suite = "from tests.testing.faults.table import connections, test_step"
    conftest = f"import sys; sys.path.append({str(ROOT)!r})"
    output = run(tmp_path, "-o", f"kafka_isolation={mode}", conftest=conftest, test_table=suite)
    assert f"{len(STEPS)} passed" in output


WAITS = """
import unittest
import pytest
from blumfeld.testing.services import verdict
from tests.helpers.raw import Raw
from tests.testing.faults.table import REQUEST

waits = {}

@pytest.fixture(autouse=True)
def count_waits(request):
    verdict.sleep = waits.setdefault(request.node.name, []).append

@pytest.fixture(scope="session")
def connection(kafka_session):
    kafka_session.run("python -c 'import time; time.sleep(200)'")
    with Raw(kafka_session.bootstrap_servers) as connection:
        yield connection

@pytest.fixture
def slow(kafka):
    with kafka.cluster.fault(delay=3600) as fault:
        yield fault

def hold(kafka, connection, fault):
    connection.send(REQUEST)
    kafka.wait_until(lambda: fault.times)

def test_no_program(kafka):
    kafka.cluster.fault(delay=3600)

def test_no_fault(kafka, connection):
    pass

def test_ended_block(kafka):
    with kafka.cluster.fault(delay=3600):
        pass

def test_removed(kafka):
    kafka.cluster.fault(error="NOT_ENOUGH_REPLICAS")

def test_released(kafka, connection):
    with kafka.cluster.fault(delay=3600) as fault:
        hold(kafka, connection, fault)
    assert kafka.cluster.requests()[-1].took_ms is None

def test_block_of_a_fixture(kafka, connection, slow):
    hold(kafka, connection, slow)

def test_paused(kafka):
    kafka.cluster.pause()

class Case(unittest.TestCase):
    @pytest.fixture(autouse=True)
    def keep(self, kafka):
        self.kafka = kafka

    def test_cleanup(self):
        self.enterContext(self.kafka.cluster.fault(error="NOT_ENOUGH_REPLICAS"))

def test_in_teardown(kafka, request):
    request.addfinalizer(lambda: kafka.cluster.fault(delay=3600))

class TestOpenBlock:
    @pytest.fixture(scope="class", autouse=True)
    def held(self, kafka_session, kafka_broker, connection):
        connection.receive(), connection.receive()
        with kafka_broker.fault(delay=3600) as fault:
            hold(kafka_session, connection, fault)
            yield

    def test_open_block(self, kafka):
        pass

    def test_last_in_block(self, kafka):
        assert len(kafka.cluster.faults()) == 1

def test_result(connection):
    connection.receive()
    once = {"test_no_program", "test_no_fault", "test_ended_block", "test_open_block"}
    del waits["test_result"]
    assert waits == {name: [7] if name in once else [7, 7] for name in waits}
"""


@pytest.mark.slow
def test_a_test_waits_again_only_if_its_teardown_ends_a_fault_beside_a_program(tmp_path):
    conftest = f"import sys; sys.path.append({str(ROOT)!r})"
    output = run(tmp_path, "-o", "kafka_quiet=7", conftest=conftest, test_waits=WAITS)
    assert "wider-scoped" not in output


WIDER_FIXTURES = """
import pytest

@pytest.fixture(scope="module")
def rejected(kafka_broker):
    kafka_broker.fault("produce", error="NOT_ENOUGH_REPLICAS")

@pytest.fixture(scope="module")
def resumed(kafka_broker):
    kafka_broker.clock.advance(1)
    kafka_broker.clock.resume()

@pytest.fixture(scope="module")
def frozen(kafka_broker):
    with kafka_broker.clock.freeze():
        yield

def test_first(rejected):
    pass

def test_second(rejected, resumed, kafka):
    assert kafka.cluster.faults() == []

def test_inner(frozen, kafka):
    with kafka.cluster.clock.advance(1):
        pass
    assert not kafka.cluster.control().call("clock")["frozen"]
"""


@pytest.mark.slow
def test_the_early_end_of_a_wider_fixtures_change_is_noted(tmp_path):
    notes = run(tmp_path, "-W", "error", "-p", "no:asyncio", test_it=WIDER_FIXTURES).partition("Kafka notes")[2]
    assert "test_first: the fault or clock change of a wider-scoped fixture (produce:" in notes
    assert "test_second" not in notes
    assert "test_inner: the end of its clock change also ends that of a wider-scoped fixture" in notes


ADVANCES = """
def test_own(kafka_cluster):
    kafka_cluster().clock.advance(days=9)

def test_shared(kafka):
    with kafka.cluster.clock.advance(days=8):
        assert False

def test_without_kafka():
    assert False

def test_later(kafka_bootstrap_servers):
    assert False
"""


@pytest.mark.slow
def test_later_failures_on_a_shared_broker_name_its_clock_advance(tmp_path):
    earlier, _, later = run(tmp_path, code=1, test_it=ADVANCES).partition("_ test_later _")
    assert "advanced the brokers' clock" not in earlier
    assert "test_it.py::test_shared advanced the brokers' clock by 8 days" in later
    assert "9 days" not in later


ONE_PORT = """
import pytest

@pytest.mark.parametrize("requests", [True, False])
def test_advice(kafka_cluster, requests):
    kafka_cluster(port={port}, requests=requests)

@pytest.mark.kafka(port={port})
def test_first(kafka):
    pass

@pytest.mark.kafka(port={port}, requests=False)
def test_second(kafka):
    pass
"""


@pytest.mark.slow
def test_two_marks_with_one_port_name_kafka_cluster(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    output = run(tmp_path, "--tb=line", code=1, test_it=ONE_PORT.format(port=port))
    assert f"Port {port} is in use by the cluster of another @pytest.mark.kafka" in output
    assert "with the kafka_cluster fixture" in output
    assert "3 passed" in output


FAILED_TEARDOWN = """
import pytest

@pytest.fixture
def broken(kafka):
    yield
    kafka.cluster.fault(delay=3600)
    raise ValueError

@pytest.mark.xfail(raises=ValueError)
def test_first(broken):
    pass

def test_next(kafka):
    assert kafka.cluster.faults() == []
"""


@pytest.mark.slow
def test_the_fault_of_a_failed_teardown_ends_too(tmp_path):
    assert "1 passed" in run(tmp_path, test_teardown=FAILED_TEARDOWN)
