"""Tests link, ISR and disk faults inside a cluster with third-party clients."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from kafka import KafkaConsumer, KafkaProducer
from kafka.errors import KafkaStorageError, NotEnoughReplicasError

from blumfeld.control.client import ControlRefused
from blumfeld.testing import Cluster, RequestFailed
from blumfeld.testing.faults.undo import undo_all
from blumfeld.testing.helpers.names import unique_name
from tests.cluster_e2e.helpers import wait_for_isr
from tests.testing import by_http


@pytest.fixture(scope="module")
def three() -> Iterator[Cluster]:
    config = {"replica.lag.time.max.ms": 600, "min.insync.replicas": 2}
    with Cluster(brokers=3, config=config, timeout_s=45) as cluster:
        yield cluster


@pytest.fixture(autouse=True)
def _nothing_stays(three: Cluster) -> Iterator[None]:
    assert three.troubles() == []
    yield
    assert three.troubles() == []


def topic_on(cluster: Cluster, *replicas: int, **config: str) -> str:
    """Create a topic with one partition on the given replicas. The first replica is the leader."""
    name = unique_name("orders")
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap_servers})
    configs = {key.replace("_", "."): value for key, value in config.items()}
    admin.create_topics([NewTopic(name, 1, replica_assignment=[list(replicas)], config=configs)])[name].result(20)
    cluster.kafka.wait_until(lambda: cluster.kafka.isr(name) == sorted(replicas), "all replicas are in sync")
    return name


def no_controllers(cluster: Cluster) -> list[int]:
    """Return the two brokers that are not the active controller. Both still reach it if their own link is cut."""
    cluster.kafka.wait_until(lambda: cluster.active_controller, "a controller is active")
    return [broker for broker in cluster.brokers if broker != cluster.active_controller]


class Idempotent:
    """An idempotent librdkafka producer that records its delivery reports."""

    def __init__(self, cluster: Cluster) -> None:
        self.told: list[Any] = []
        self.producer = Producer(
            {
                "bootstrap.servers": cluster.bootstrap_servers,
                "enable.idempotence": True,
                "linger.ms": 0,
                "retry.backoff.ms": 50,
                "client.id": "waiter",
            }
        )

    def send(self, topic: str, *values: bytes) -> None:
        for value in values:
            self.producer.produce(topic, value, on_delivery=lambda error, _: self.told.append(error))

    def all_told(self) -> list[Any]:
        assert self.producer.flush(60) == 0
        return self.told


@pytest.mark.slow
@pytest.mark.parametrize("cut", [Cluster.cut, by_http.cut])
def test_cut_link_causes_not_enough_replicas_and_heals_without_loss(three: Cluster, cut: Any) -> None:
    leader, follower = no_controllers(three)
    orders = topic_on(three, leader, follower)
    three.requests()
    waiter = Idempotent(three)
    waiter.send(orders, b"two coffees")
    assert waiter.all_told() == [None]
    with cut(three, leader, follower):
        assert {(each["broker"], each["to"]) for each in three.troubles()} == {(leader, follower), (follower, leader)}
        three.kafka.produce(orders, "a tea", acks=1)  # the follower needs a missing record to fall behind
        three.kafka.wait_until(lambda: three.kafka.isr(orders) == [leader], "the follower is out of sync")
        waiter.send(orders, b"a cake")
        three.kafka.wait_until(
            lambda: ["NOT_ENOUGH_REPLICAS"] in [r.errors for r in three.requests(client_id="waiter", topic=orders)],
            "the producer has received NOT_ENOUGH_REPLICAS",
        )
        assert waiter.told == [None]
    assert waiter.all_told() == [None, None]
    assert [record.value for record in three.kafka.consume(orders)] == [b"two coffees", b"a tea", b"a cake"]


@pytest.mark.slow
def test_isolated_controller_is_replaced_and_rejoins(three: Cluster) -> None:
    alone = three.active_controller
    assert alone is not None
    others = [broker for broker in three.brokers if broker != alone]
    orders = topic_on(three, *others)
    waiter = Idempotent(three)
    waiter.send(orders, b"two coffees")
    assert waiter.all_told() == [None]
    with three.isolate(alone):
        three.kafka.wait_until(lambda: three.active_controller in others, "the other nodes have elected a controller")
        waiter.send(orders, b"a tea")
        assert waiter.all_told() == [None, None]
    three.kafka.wait_until(
        lambda: (
            {each.control.ask("node")["active_controller"] for each in three.brokers.values()}
            == {three.active_controller}
        ),
        "all nodes agree on the active controller",
    )


@pytest.mark.slow
def test_consumer_follows_leader_moves(three: Cluster) -> None:
    orders = topic_on(three, 1, 2)
    consumer = KafkaConsumer(
        orders, bootstrap_servers=three.bootstrap_servers, group_id=orders, auto_offset_reset="earliest"
    )
    three.kafka.produce(orders, "two coffees")
    assert next(consumer).value == b"two coffees"
    with three.move_leader(orders, 0, to=2):
        assert three.kafka.leaders(orders) == {0: 2}
        three.kafka.produce(orders, "a tea")
        assert next(consumer).value == b"a tea"
    assert three.kafka.leaders(orders) == {0: 1}
    three.kafka.produce(orders, "a cake")
    assert next(consumer).value == b"a cake"
    consumer.close()
    with pytest.raises(RequestFailed, match="3 is not a replica; the in-sync replicas are 1, 2"):
        three.move_leader(orders, 0, to=3)


@pytest.mark.slow
def test_unclean_election_loses_unreplicated_records(three: Cluster) -> None:
    """Records acknowledged by the only in-sync replica are lost when another replica becomes the leader."""
    orders = topic_on(three, 1, 2, min_insync_replicas="1")
    three.kafka.produce(orders, "two coffees")
    with pytest.raises(RequestFailed, match="ELECTION_NOT_NEEDED"):
        three.kafka.elect_unclean(orders)
    with pytest.raises(ControlRefused, match=r"broker 1 leads .* move the leader first"):
        three.hold_isr(orders, 0, [2])
    with three.hold_isr(orders, 0, [1]):
        assert {each["trouble"] for each in three.troubles()} == {"isr"}
        wait_for_isr(three, orders, [1])
        assert three.kafka.produce(orders, "a tea") == [(0, 1)]
        three.brokers[1].kill()
        three.kafka.wait_until(lambda: three.kafka.leaders(orders) == {0: -1}, "the partition has no leader")
        assert three.kafka.elect_unclean(orders) == 1
    three.brokers[1].restart()
    three.kafka.wait_until(lambda: three.kafka.isr(orders) == [1, 2], "both replicas are in sync")
    three.kafka.produce(orders, "a cake")
    assert [record.value for record in three.kafka.consume(orders)] == [b"two coffees", b"a cake"]


@pytest.mark.slow
def test_full_disk_returns_a_storage_error_to_the_producer(three: Cluster) -> None:
    orders = topic_on(three, 1, 2)
    wait_for_isr(three, orders, [1, 2], at=1)  # The producer does not retry, so the leader must know the topic.
    producer = KafkaProducer(bootstrap_servers=three.bootstrap_servers, enable_idempotence=False, retries=0)
    first = three.brokers[1].disk.full()
    second = by_http.post(three, "disk/full", at=1)
    for end in first.undo, lambda: by_http.post(three, "troubles/end", at=1, id=second["id"]):
        assert three.troubles()[0]["trouble"] == "full disk"
        with pytest.raises(KafkaStorageError):
            producer.send(orders, b"two coffees").get(30)
        end()
    producer.send(orders, b"a tea").get(30)
    producer.close()
    assert [record.value for record in three.kafka.consume(orders)] == [b"a tea"]


@pytest.mark.slow
def test_disk_failure_moves_leadership_to_another_broker(three: Cluster) -> None:
    orders = topic_on(three, 1, 2)
    waiter = Idempotent(three)
    waiter.send(orders, b"two coffees")
    assert waiter.all_told() == [None]
    for failing, other, fails in (
        (1, 2, three.brokers[1].disk.fails),
        (2, 1, lambda: by_http.disk_fails(three, 2)),
    ):
        with fails():
            assert not three.brokers[failing].is_running
            three.kafka.wait_until(
                lambda leader=other: three.kafka.leaders(orders) == {0: leader}, "the other broker is the leader"
            )
            waiter.send(orders, b"a tea")
        assert set(waiter.all_told()) == {None}  # there are enough replicas again
    assert [record.value for record in three.kafka.consume(orders)] == [b"two coffees", b"a tea", b"a tea"]


@pytest.mark.slow
@pytest.mark.parametrize("hold_isr", [Cluster.hold_isr, by_http.hold_isr])
def test_restricted_isr_rejects_acks_all_immediately(three: Cluster, hold_isr: Any) -> None:
    orders = topic_on(three, 1, 2)
    producer = KafkaProducer(bootstrap_servers=three.bootstrap_servers, enable_idempotence=False, acks="all", retries=0)
    for replica in 1, 2:  # A broker rejects the hold until it has created its replica.
        wait_for_isr(three, orders, [1, 2], at=replica)
    with hold_isr(three, orders, 0, [1]):
        with pytest.raises(NotEnoughReplicasError):
            producer.send(orders, b"two coffees").get(30)
        wait_for_isr(three, orders, [1], at=1)  # Otherwise the next wait could see the ISR from before the hold.
    wait_for_isr(three, orders, [1, 2], at=1)
    assert producer.send(orders, b"a tea").get(30).offset == 0
    producer.close()


@pytest.mark.slow
@pytest.mark.parametrize("trouble", ["delay", "requests", "answers"])
def test_slow_link_and_one_way_cut_delay_acks_all(three: Cluster, trouble: str) -> None:
    """Delaying or dropping a follower's requests or the leader's responses delays a producer with acks=all."""
    leader, follower = no_controllers(three)
    orders = topic_on(three, leader, follower)
    three.requests()
    waiter = Idempotent(three)
    if trouble == "delay":
        for delay in Cluster.delay, by_http.delay:
            three.forget_requests()
            with delay(three, leader, follower, seconds=0.2):
                waiter.send(orders, b"two coffees", b"a tea")
                assert set(waiter.all_told()) == {None}
            took = [request.took_ms for request in three.requests(client_id="waiter", api="produce", topic=orders)]
            assert max(each or 0 for each in took) >= 100
    else:
        with three.cut(*((follower, leader) if trouble == "requests" else (leader, follower)), one_way=True):
            waiter.send(orders, b"two coffees")
            three.kafka.wait_until(lambda: three.kafka.isr(orders) == [leader], "the follower is out of sync")
        assert waiter.all_told() == [None]


@pytest.mark.slow
def test_link_endpoints_return_the_fault_as_json(three: Cluster) -> None:
    cut = by_http.post(three, "links/cut", to=2, lost="answers")
    slow = by_http.post(three, "links/delay", seconds=0.01)
    assert cut == {"id": cut["id"], "trouble": "cut", "to": 2, "lost": "answers"}
    assert by_http.post(three, "troubles") == [cut, slow]
    assert by_http.post(three, "troubles/end", id=cut["id"]) == [cut]
    assert by_http.post(three, "troubles/end", id=cut["id"]) == []
    assert by_http.post(three, "troubles/end") == [slow]


@pytest.mark.slow
def test_control_calls_do_not_block_on_a_paused_broker(three: Cluster) -> None:
    """The broker applies the queued control requests when it resumes."""
    fault = three.fault("produce", delay=0.01)
    paused = three.brokers[no_controllers(three)[0]]
    paused.pause()
    with three.clock.freeze():
        three.clock.advance(hours=1)
        assert three.active_controller not in (paused.id, None)
        with pytest.raises(ControlRefused, match=f"broker {paused.id} is paused and cannot respond"):
            three.faults()
        fault.undo()
    paused.resume()
    three.kafka.wait_until(lambda: three.faults() == [], "the fault is removed")
    three.kafka.wait_until(
        lambda: paused.control.ask("clock")["ahead_ms"] == 0, "the broker's clock is back at system time"
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    ("verb", "arguments", "words"),
    [
        ("isr/hold", {"topic": "none", "isr": [1]}, "no replica of none-0"),
        ("links/cut", {"to": 1}, "node 1 has no link to node 1: the other nodes are 2, 3"),
        ("links/cut", {"lost": "packets"}, "`lost` argument must be 'requests' or 'answers'"),
        ("links/delay", {}, "requires seconds"),
        ("links/delay", {"seconds": 0}, "greater than 0"),
    ],
)
def test_invalid_cluster_faults_are_rejected(three: Cluster, verb: str, arguments: dict[str, Any], words: str) -> None:
    with pytest.raises(ControlRefused, match=words):
        three.control(1).ask(verb, **arguments)


@pytest.mark.slow
def test_undo_all_removes_faults_but_does_not_restart_a_stopped_cluster() -> None:
    """Call `undo_all` as the plugin does after each test, both before and after the cluster stops."""
    with Cluster(brokers=2) as two:
        orders = topic_on(two, 1, 2)
        two.cut(1, 2)
        two.brokers[1].disk.full()
        undo_all()
        assert two.troubles() == []
        two.move_leader(orders, 0, to=2)
        two.delay(1, 2, seconds=1)
        two.brokers[2].disk.fails()
    undo_all()
    assert not any(broker.is_running for broker in two.brokers.values())
