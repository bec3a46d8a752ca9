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

@pytest.fixture(scope="session", autouse=True)
def schemas(kafka_session):
    for _ in range(2):
        kafka_session.topic("guests")
    kafka_session.cluster.start_registry().register("guests-value", {"type": "map", "values": "string"})

def test_bytes(kafka): kafka.produce("guests", b"{}", None)
def test_other_topic(kafka): kafka.produce("other", {"name": "ana"})
def test_encoded(kafka, kafka_registry): kafka.produce("guests", {"name": "ana"})
def test_json(kafka): kafka.produce("guests", {"name": "ana"})
"""


def test_json_on_a_topic_with_a_schema_is_noted(tmp_path):
    assert "test_json: it produced plain JSON or text to guests" in run(tmp_path, test_it=SCHEMAS)
