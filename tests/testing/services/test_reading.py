"""`run(reads=...)` returns once a real client that starts at `latest` misses no record."""

from pathlib import Path

import pytest

from blumfeld.testing import Cluster, Kafka, Message, ServiceFailed

pytestmark = pytest.mark.slow

GREETER = Path(__file__).with_name("greeter.py")
KINDS = ["classic", "consumer", "share", "kafka-python", "no-group", "aiokafka"]


def full(*values):
    return pytest.param(*values, marks=pytest.mark.full)


@pytest.fixture
def kafka(blumfeld_cluster, request):
    return blumfeld_cluster(getattr(request, "param", 1)).kafka


def start(kafka, kind="classic", **variables):
    return kafka.run(["python", GREETER, kind], reads="guests", env=variables, timeout=60)


def assert_greets(kafka, name, *, partitions, times=1):
    kafka.produce_messages("guests", [Message(name, partition=index) for index in range(partitions)])
    kafka.assert_produced("greetings", f"hello {name}", times=partitions * times, timeout=20)


@pytest.mark.parametrize("kind", [KINDS[0], *map(full, KINDS[1:])])
@pytest.mark.parametrize("kafka", [1, full(3)], indirect=True)
def test_no_record_is_missed_after_a_start_or_a_restart(kafka, kind):
    kafka.topic("guests", partitions=6)
    service = start(kafka, kind)
    assert_greets(kafka, "ana", partitions=6)
    assert service.kill() == -9
    assert kafka.members("greeter") == []
    service.start()
    assert_greets(kafka, "bo", partitions=6)


@pytest.mark.full
@pytest.mark.parametrize("kind", ["classic", "consumer", "share", "kafka-python", "aiokafka"])
@pytest.mark.parametrize(("kafka", "partitions"), [(1, 1), (1, 4), (3, 6)], indirect=["kafka"])
def test_two_instances_share_a_group(kafka, kind, partitions):
    kafka.topic("guests", partitions=partitions)
    start(kafka, kind)
    start(kafka, kind)
    assert len(kafka.members("greeter")) == 2
    assert_greets(kafka, "ana", partitions=partitions)


def test_another_program_that_reads_the_topic_does_not_count(kafka):
    kafka.run(["python", GREETER, "classic"], env={"GROUP": "audit"})  # it connects after the next call has begun
    start(kafka, DELAY_S=1.5)
    assert len(kafka.members("greeter")) == 1


@pytest.mark.full
def test_a_program_may_assign_only_some_partitions(kafka):
    kafka.topic("guests", partitions=3)
    start(kafka, "assign")
    assert_greets(kafka, "ana", partitions=1)


def test_a_timeout_says_that_the_program_never_connected(kafka):
    with pytest.raises(TimeoutError, match=r"reads a, b: it never connected to 127.0.0.1:(?s:.*)\n  waiting$"):
        kafka.run(["sh", "-c", "echo waiting; sleep 100"], reads=["a", "b"], timeout=0.3)
    assert kafka.topics() == ["a", "b"]
    kafka.wait_until(lambda: True)  # the failure has been raised once


@pytest.mark.full
def test_a_timeout_names_the_topic_that_the_program_reads_instead(kafka):
    kafka.topic("guests")
    with pytest.raises(TimeoutError, match=r"it connected, and fetched guests; check that reads= .*greeter is Stable"):
        kafka.run(["python", GREETER, "classic"], reads="guest", timeout=5)


@pytest.mark.parametrize("code", [0, 3])
def test_an_exit_ends_the_wait(blumfeld, code):
    with pytest.raises(
        ServiceFailed, match=f"exited with code {code} before it was reading a. Its last lines:\n  oops"
    ):
        blumfeld.run(["sh", "-c", f"echo oops; exit {code}"], reads="a", timeout=100)


def test_reads_needs_brokers_that_can_be_observed(blumfeld):
    with Kafka(blumfeld.bootstrap_servers) as external, pytest.raises(RuntimeError, match="external to this test"):
        external.run("true", reads="a")


def test_a_block_of_isolated_restarts_a_shared_program_and_stops_its_own():
    with Cluster() as cluster, cluster.run(["python", GREETER, "classic"], reads="guests") as shared:
        with cluster.isolated():
            own = cluster.kafka.run("sleep 100", reads=())
            shared.stop()
        assert own.wait(0) == -15
        with cluster.isolated():
            assert_greets(cluster.kafka, "ana", partitions=1)
        assert shared.output.count("started") == 2


@pytest.mark.full
def test_a_job_on_a_secured_cluster_may_exit_once_it_has_read():
    job = (
        "kafka-console-consumer --bootstrap-server $KAFKA_BOOTSTRAP_SERVERS --topic a --from-beginning --max-messages 1"
    )
    with Cluster(user="ana:secret") as cluster:
        with cluster.kafka:  # `run` does not depend on this client
            cluster.kafka.produce("a", "first")
        service = cluster.run(["sh", "-c", job], reads="a")
        assert service.wait() == 0
        assert "first\n" in service.output
