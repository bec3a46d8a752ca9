"""The fixture `kafka_session`, on the shared broker and on an external cluster."""

import pytest

from tests.testing.pytest_runs import run
from tests.testing.services import greeter

pytestmark = pytest.mark.slow

SUITE = f"""
import pytest

REPLAYING = ["sh", "-c", 'echo replayed | blumfeld produce greetings; exec python "$0" classic', {greeter.__file__!r}]

@pytest.fixture(scope="session")
def greeter(kafka_session):
    kafka_session.topic("greetings", partitions=1)
    kafka_session.produce("titles", "seeded")
    return kafka_session.run(REPLAYING, reads="guests")

def test_only_the_replay_is_hidden(kafka, kafka_session, greeter):
    assert len(kafka.members("greeter")) == 1
    assert kafka.consume("greetings") == kafka_session.consume("greetings") == []
    kafka.assert_produced("titles", "seeded")

def test_own_broker(kafka_broker):
    pass
"""


def test_a_service_runs_on_an_external_cluster_which_loses_nothing(tmp_path, blumfeld_cluster):
    kafka = blumfeld_cluster().kafka
    kafka.produce("greetings", "earlier")
    output = run(tmp_path, f"--kafka={kafka.bootstrap_servers}", "-o", "kafka_isolation=records", test_it=SUITE)
    assert "1 passed, 1 skipped" in output
    assert "--kafka skipped 1 test(s)" in output
    assert [record.value for record in kafka.consume("greetings")] == [b"earlier", b"replayed"]
    assert kafka.topics() == ["greetings", "guests", "titles"]
    assert len(kafka.members("greeter")) == 1


SCHEMAS = """
import pytest
from blumfeld.testing import Message

@pytest.fixture(scope="session", autouse=True)
def schemas(kafka_session):
    for _ in range(2):
        kafka_session.topic("guests")
    kafka_session.cluster.start_registry().register("guests-value", {"type": "map", "values": "string"})

def test_bytes(kafka): assert len(kafka.produce_messages("guests", map(Message, [b"{}", None]))) == 2
def test_other_topic(kafka): kafka.produce("other", {"name": "ana"})
def test_encoded(kafka, kafka_registry): kafka.produce("guests", {"name": "ana"})
def test_json(kafka): kafka.produce("guests", {"name": "ana"})
"""


def test_json_on_a_topic_with_a_schema_is_noted(tmp_path):
    assert "test_json: it produced plain JSON or text to guests" in run(tmp_path, test_it=SCHEMAS)


OWN_FIXTURE = """
import pytest

class Plugin:
    @pytest.fixture
    def kafka_session(self): return "own"

    @pytest.fixture
    def kafka_topic(self): return "hidden, as in 0.7.0"

def pytest_configure(config):
    config.pluginmanager.register(Plugin())
    config.addinivalue_line("markers", "kafka: the project's own")
"""
OWN_NAMES = """
import pytest

@pytest.mark.kafka(quiet=-1)
def test_names(kafka, kafka_session, kafka_topic, pytestconfig):
    assert kafka_topic in kafka.topics()
    assert (kafka_session, pytestconfig.getini("kafka_quiet")) == ("own", True)
"""


def test_a_project_keeps_its_own_fixture_option_and_mark(tmp_path):
    (folder := tmp_path / "collected").mkdir()
    (folder / "conftest.py").write_text("def pytest_addoption(parser): parser.addini('kafka_quiet', '', type='bool')")
    (folder / "test_it.py").write_text(OWN_NAMES)
    run(tmp_path, "-o", "kafka_quiet=true", conftest=OWN_FIXTURE)


OPEN_BLOCK = """
import pytest

@pytest.fixture(scope="module")
def topic(kafka_broker):
    with kafka_broker.isolated("records"):
        yield kafka_broker.kafka.topic()

@pytest.mark.parametrize("run", [1, 2])
def test_topic(kafka, topic, run):
    assert topic in kafka.topics()
"""


def test_a_shared_fixture_that_yields_in_a_block_keeps_its_generated_topic(tmp_path):
    run(tmp_path, "-o", "kafka_isolation=records", test_it=OPEN_BLOCK)
