"""New tokens follow the brokers' clock, a user's earlier ones expire by it, and the test kit's own never does."""

import pickle
from types import SimpleNamespace

import jwt
import pytest
from confluent_kafka import Producer
from kafka import KafkaProducer

from blumfeld.client.errors import NoBroker
from blumfeld.control.client import ControlError
from blumfeld.testing import Cluster, Kafka, cluster_state

REAL_S = 100


@pytest.mark.parametrize(
    ("clocks", "expected_s"),
    [
        ([], REAL_S),
        ([REAL_S], REAL_S),
        ([ControlError("no response")], REAL_S),
        ([AssertionError("a mock forbids sockets")], REAL_S),
        ([ControlError("no response"), 500], 500),
        ([REAL_S, 500], 500),
        ([50], 50),
    ],
)
def test_the_time_is_the_brokers_or_else_the_real_one(clocks, expected_s, monkeypatch):
    def broker(clock):
        def call(_):
            if isinstance(clock, Exception):
                raise clock
            return {"time_ms": clock * 1000, "frozen": clock != REAL_S, "ahead_ms": 0}

        return SimpleNamespace(is_running=True, is_paused=False, control=SimpleNamespace(call=call))

    monkeypatch.setattr(cluster_state, "wall_time", lambda: REAL_S)
    state = cluster_state.ClusterState(dict(enumerate(map(broker, clocks))), 1, True, False, False, False)
    assert state.time_s() == expected_s


def produce_with(cluster, token):
    with Kafka(cluster.bootstrap_servers, security={**cluster.clients.security, "blumfeld.oauth.token": token}) as user:
        user.produce("orders", "tea")


def produce_with_libraries(clients):
    reports, confluent = [], Producer(clients.confluent)
    confluent.produce("orders", "tea", on_delivery=lambda error, _: reports.append(error))
    confluent.flush(30)
    assert reports == [None]
    producer = KafkaProducer(**clients.kafka_python)
    try:
        producer.send("orders", b"tea").get(30)
    finally:
        producer.close()


@pytest.mark.slow
@pytest.mark.parametrize("brokers", [1, 3])
def test_only_an_earlier_token_of_a_user_expires(brokers):
    with Cluster(brokers=brokers, sasl="OAUTHBEARER", user="dora", registry=True, timeout_s=60) as cluster:
        kafka, clients = cluster.kafka, cluster.clients
        earlier = clients.token("bob")
        kafka.produce("orders", "tea")
        with cluster.clock.advance(days=50 * 365):
            kafka.produce("orders", "tea")
            assert cluster.registry.register("orders-key", {"type": "string"})
            produce_with(cluster, clients.token("bob"))
            produce_with_libraries(clients)
            with pytest.raises(NoBroker, match="invalid_token"):
                produce_with(cluster, earlier)
        kafka.produce("orders", "tea")
        cluster.control().call("clock/freeze", time_ms=1_000_000)
        assert "orders" in Producer(clients.confluent).list_topics(timeout=30).topics
        cluster.pause()
        for each in clients, pickle.loads(pickle.dumps(clients)):
            assert jwt.decode(each.token("bob"), options={"verify_signature": False, "verify_exp": True})


@pytest.mark.slow
def test_the_superuser_of_a_seed_with_acls_does_not_expire(tmp_path):
    seed = tmp_path / "seed.toml"
    seed.write_text('acls = ["--allow-principal User:alice --consumer --topic orders --group shop"]')
    with Cluster(sasl="OAUTHBEARER", seed=seed) as cluster:
        cluster.kafka.produce("orders", "tea")
        cluster.clock.advance(days=2)
        cluster.kafka.produce("orders", "tea")


@pytest.mark.slow
def test_a_token_without_scopes_has_no_such_claim():
    with Cluster(sasl="OAUTHBEARER") as cluster:
        for scopes in (None, "", []):
            token = cluster.clients.token("bob", scopes=scopes)
            assert "scope" not in jwt.decode(token, options={"verify_signature": False})


@pytest.mark.slow
def test_an_unhashable_subclass_of_cluster_can_change_its_clock():
    class Unhashable(Cluster):
        __hash__ = None  # as in a dataclass

    with Unhashable() as cluster, cluster.clock.freeze():
        before = cluster.clock.now
        cluster.clock.advance(5)
        assert (cluster.clock.now - before).total_seconds() == 5
