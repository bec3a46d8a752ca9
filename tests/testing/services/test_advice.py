"""The reports that explain why a program reads nothing, or could not replay its input."""

import pytest

from blumfeld.testing.kafka import connection_of
from blumfeld.testing.services.inputs import create_topics, find_uncommitted
from blumfeld.testing.services.target import Target
from tests.testing.isolation.simulated_suite import simulated_suite
from tests.testing.pytest_runs import run
from tests.testing.services.fakes import fake_world


def uncommitted(suite):
    connection = connection_of(suite.raw)
    target = Target(suite.bootstrap_servers, lambda: connection, lambda: None, suite.state)
    return find_uncommitted(target, create_topics(connection, ["visits", "orders"])[0])


@pytest.mark.quick_sample(one_in=2)
@pytest.mark.parametrize("policy", ["delete", "compact"])
def test_only_removed_records_beyond_a_commit_count_as_uncommitted(policy):
    with simulated_suite() as suite:
        with suite.test() as kafka:
            kafka.topic("visits", partitions=2, config={"cleanup.policy": policy})
            for _ in range(2):
                kafka.produce("visits", "tea", key="ana", partition=1)
            for group, offset in ("behind", 1), ("done", 2):
                suite.commit(group, "visits", 1, offset)
            suite.subscribe("visits", "never")
            assert uncommitted(suite) == {}
        with suite.test() as kafka:
            kafka.produce("visits", "coffee", key="bo", partition=1)
            expected = {"behind": ["visits-1"], "done": [], "never": ["visits-1"]} if policy == "delete" else {}
            assert uncommitted(suite) == expected


SUITE = """
import pytest

CONSUMER = '''
import os, confluent_kafka
settings = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"], "group.id": "tally"}
consumer = confluent_kafka.Consumer(settings | {"enable.auto.commit": False})
consumer.subscribe(["visits"])
while True:
    consumer.poll(0.1)
'''

@pytest.fixture(scope="module")
def tally(kafka_session):
    return kafka_session.run(["python", "-c", CONSUMER], reads="visits")

def test_first(kafka, tally):
    kafka.produce("visits", "ana")

def test_restart(kafka, tally):
    tally.kill()
    tally.start()
    assert False

def test_new_group(kafka):
    kafka.run(["python", "-c", CONSUMER.replace("tally", "audit")], reads="visits")
    assert False
"""


@pytest.mark.slow
def test_a_report_names_uncommitted_input_only_for_a_group_that_existed_before_the_start(tmp_path):
    output = run(tmp_path, "-o", "kafka_isolation=records", "--tb=short", test_it=SUITE, code=1)
    _, restart, others = output.replace("_ test_new_group _", "_ test_restart _").split("_ test_restart _")
    assert "group tally had not committed the records of earlier tests in visits-0," in restart
    assert "only if its service rebuilds state" in restart
    assert "Apache Kafka" not in restart  # this service starts at `latest`, and replays nothing there either
    assert "had not committed" not in others


def test_a_timeout_names_the_missing_topics_that_the_program_asks_for(monkeypatch):
    with fake_world() as world:
        call = world.broker.call

        def with_refusals(name, **arguments):
            found = call(name, **arguments)
            if name == "clients":  # the brokers also list closed connections
                clients = [{"connection": each.number, "port": each.port} for each in world.broker.connections]
                refusals = {1: [{"topics": ["of another client"]}], 2: [{"topics": ["orders", "order"]}]}
                return [each | {"listener": "PLAINTEXT", "refusals": refusals[each["connection"]]} for each in clients]
            return found

        monkeypatch.setattr(world.broker, "call", with_refusals)
        world.on_launch = lambda process: (world.broker.connect("test"), world.broker.connect(process))
        with pytest.raises(TimeoutError, match=r"fetched no topic; it asked for orders; check that reads= names only"):
            world.run("order")
