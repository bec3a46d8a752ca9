"""Without a port, no record waits for a scan of sockets, and the start still ends at the program's first record."""

import threading

import pytest

from blumfeld.testing import Cluster, ServiceFailed
from blumfeld.testing.services.program import Program
from blumfeld.testing.services.readiness import Listening
from tests.testing.services.fakes import ERROR, PARTITIONS, STEP_S, fake_world, outcome

RETRY = "ERROR:root:cannot connect"
SCAN_S = 2

JOB = """
import os
from confluent_kafka import Consumer, TopicPartition

print("ERROR:root:cannot connect")
consumer = Consumer({"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"], "group.id": "export"})
for partition in range(3):
    consumer.incremental_assign([TopicPartition("orders", partition, 0)])
    assert consumer.poll(30)
    print("ERROR:root:cannot export", partition)
"""


def fetch(world, partitions, handle, holder=None):
    """Open a connection whose first fetch finds a record."""
    world.process.connection = world.broker.connect(holder or world.process, partitions)
    world.process.receive(handle)


def start(world, **options):
    return outcome(world, lambda: world.run("orders", strict=True, **options))


@pytest.mark.parametrize("port", [None, 8000])
def test_records_wait_for_a_scan_only_with_a_port(port, monkeypatch):
    def fetch_and_measure(partition):
        since_s = world.now_s
        fetch(world, [partition], lambda: waits_s.append(world.now_s - since_s))

    def launch(process):
        fetch_and_measure(0)
        world.after(SCAN_S / 2, lambda: fetch_and_measure(1))  # from another broker

    with fake_world() as world:
        monkeypatch.setattr(Listening, "_probe", lambda _: bool(world.processes))
        waits_s, world.on_launch, world.scan_s = [], launch, SCAN_S
        assert not start(world, port=port)
        assert [each > STEP_S for each in waits_s] == [bool(port)] * 2


@pytest.mark.parametrize("holder", ["test", "another process"])
@pytest.mark.parametrize("reads_s", [1, 3, 5])
def test_the_record_of_another_client_excuses_and_blames_nothing(holder, reads_s):
    def launch(process):
        fetch(world, [0], lambda: process.print(RETRY), holder)
        world.after(reads_s, lambda: fetch(world, PARTITIONS, lambda: process.print(ERROR)))

    with fake_world() as world:
        world.on_launch, world.scan_s = launch, SCAN_S
        failure = start(world)
        assert RETRY not in failure
        # Another process may be the program's container, so its record ends the hold.
        assert (ERROR in failure) == (holder == "test" or reads_s < SCAN_S)


@pytest.mark.parametrize("partitions", [[0], PARTITIONS])
def test_a_job_that_ends_before_the_scan_is_judged(partitions):
    def handle():
        world.process.print(ERROR)
        world.process.exit(0)

    def launch(process):
        process.print(RETRY)
        fetch(world, partitions, handle)

    with fake_world() as world:
        world.on_launch, world.scan_s = launch, SCAN_S
        failure = outcome(world, lambda: world.run("orders", strict=True).wait())
        assert ERROR in failure
        assert RETRY not in failure


def test_a_crash_before_the_scan_is_no_failure_of_the_start():
    with fake_world() as world, world.test():
        world.scan_s, world.on_launch = SCAN_S, lambda process: fetch(world, PARTITIONS, lambda: process.exit(3))
        assert world.run("orders", strict=True).wait() == 3


def test_a_subscription_after_the_release_does_not_end_the_start_at_that_record():
    def handle():
        world.process.print(RETRY)
        world.process.connection.fetch(PARTITIONS, "payments")

    with fake_world() as world:
        world.scan_s, world.on_launch = SCAN_S, lambda _: fetch(world, PARTITIONS, handle)
        assert not outcome(world, lambda: world.run("orders", "payments", strict=True))


@pytest.mark.slow
def test_a_job_reads_three_brokers_during_one_scan(monkeypatch):
    def scan_until_the_job_has_ended(program):
        cluster.kafka.wait_until(lambda: not program.is_running(), "the job has ended")
        return set()

    with Cluster(brokers=3, timeout_s=60) as cluster:
        cluster.kafka.topic("orders", partitions=3)
        for partition in range(3):
            cluster.kafka.produce("orders", "tea", partition=partition)
        monkeypatch.setattr(Program, "local_ports", scan_until_the_job_has_ended)
        with (
            pytest.raises(ServiceFailed, match="cannot export") as failure,
            cluster.run(["python", "-c", JOB], reads="orders", strict=True) as job,
        ):
            job.wait()
    assert "2 more after it" in str(failure.value)
    assert "blumfeld-input-gate" not in {each.name for each in threading.enumerate()}
