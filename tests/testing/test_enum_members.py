"""An enum member means its value in every name, variable and config."""

import inspect
import re
import sys
from enum import Enum, StrEnum

import jwt
import pytest
from confluent_kafka import Consumer, KafkaException, Producer

from blumfeld.client.errors import RequestFailed
from blumfeld.testing import Clients, Cluster, ErrorCode, Kafka, OpenTransaction, SchemaRegistry, unique_name
from blumfeld.testing.helpers import arguments, notices
from blumfeld.testing.helpers.enums import accepts_enums, without_enums
from blumfeld.testing.helpers.owners import Kind, Owner, owners
from blumfeld.testing.simulation import World, simulated
from tests.helpers.simulated_kafka import simulated_kafka

KINDS = {
    "mixin": lambda value: Enum("Name", {"MEMBER": value}, type=type(value)).MEMBER,
    "plain": lambda value: Enum("Name", {"MEMBER": value}).MEMBER,
}
WITHOUT_DECORATOR = {
    "Kafka.assert_committed": "passes its names to group_progress",
    "Kafka.assert_consumed": "passes its names to group_progress",
    "Kafka.assert_not_produced": "passes its topic to Watch",
    "Kafka.assert_produced": "passes its topic to Watch",
    "Kafka.committed": "needs str(member) too",
    "Kafka.produce": "passes its topic to produce_messages",
    "Kafka.transaction": "needs str(member) too",
    "Kafka.wait_until": "takes only a description",
    "Kafka.wait_until_consumed": "passes its names to group_progress",
    "OpenTransaction.__init__": "is not called by tests",
    "OpenTransaction.commit_offsets": "needs str(member) too",
    "World.log": "takes only a description",
    "World.start": "passes its name to Universe.host, and its other arguments to the service",
}


@pytest.fixture(params=KINDS)
def member(request):
    """A function that returns an enum member with a given value."""
    return KINDS[request.param]


@pytest.fixture
def client():
    with simulated_kafka(registry=True) as kafka:
        yield kafka


def test_every_public_method_that_takes_a_name_converts_its_arguments():
    unconverted = {
        method.__qualname__
        for kind in (Clients, Cluster, Kafka, OpenTransaction, SchemaRegistry, World)
        for name, method in inspect.getmembers(kind, inspect.isfunction)
        if name == "__init__" or not name.startswith("_")
        for parameter in inspect.signature(method).parameters.values()
        if re.search(r"\b(str|Configs|SeedSource)\b", str(parameter.annotation))
        if not is_converting(inspect.unwrap(method, stop=is_converting))
    }
    assert unconverted == WITHOUT_DECORATOR.keys()


def is_converting(function):
    return function.__code__.co_filename == accepts_enums.__code__.co_filename


def test_members_are_replaced_at_any_depth(member):
    given = {member("a"): [(member(1),), {member("b")}, StrEnum("Name", "c").c]}
    assert repr(without_enums(given)) == "{'a': [(1,), {'b'}, 'c']}"
    assert arguments.configs({member("a"): [member(1), member("b")]}) == {"a": "1,b"}


def test_other_arguments_are_not_copied():
    cycle = []
    cycle.append(cycle)
    for argument in ({"a": [1, ("b",)]}, cycle, iter("a")):
        assert without_enums(argument) is argument


@pytest.mark.slow
def test_topics_and_groups(client, member):
    name = unique_name(member("orders"))
    topic, group = member(name), member(f"{name}-group")
    assert name.startswith("orders-")
    assert client.topic(topic, config={member("cleanup.policy"): member("delete")}) == name
    client.produce(topic, "tea", headers={member("reason"): "late"}, acks=member("all"))
    assert client.consume(name)[0].headers == (("reason", b"late"),)
    for read in (client.consume, client.offsets, client.leaders, client.isr, client.replicas, client.assert_produced):
        assert read(topic) == read(name)
    with pytest.raises(AssertionError, match=f"{name} has one record"):
        client.assert_produced(topic, times=0)
    with pytest.raises(AssertionError, match="has one record with header reason"):
        client.assert_not_produced(topic, headers={member("reason"): "late"})

    with client.transaction(member(name)) as transaction:
        transaction.produce(topic, "coffee")
        transaction.commit_offsets(group, {(topic, 0): 2})
    assert transaction.transactional_id == name
    assert [each.transactional_id for each in client.transactions()] == [name]
    assert [each.group_id for each in client.groups()] == [group.value]
    assert client.committed(group) == client.committed(group.value) == {(name, 0): 2}
    client.assert_committed(group, topic, 2)
    client.assert_consumed(group, topic)
    client.wait_until_consumed(group, topic)
    client.delete_topic(topic)
    assert name not in client.topics()


@pytest.mark.slow
def test_a_replaced_method_still_receives_the_member(client, member):
    consume, produce = client.consume, client.produce_messages
    client.consume = lambda topic, **options: consume(topic.value, **options)
    client.produce_messages = lambda topic, messages, **options: produce(topic.value, messages, **options)
    client.produce(member("orders"), "tea")
    client.assert_produced(member("orders"), "tea")


@pytest.mark.quick_sample(one_in=2)
def test_replaced_offset_methods_still_receive_the_member(client, member):
    offsets, committed = client.offsets, client.committed
    client.produce("orders", "tea")
    with client.transaction() as transaction:
        transaction.commit_offsets("billing", {("orders", 0): 1})
    client.offsets = lambda topic: offsets(topic.value)
    client.committed = lambda group: committed(group.value)
    for check in (client.assert_committed, client.assert_consumed, client.wait_until_consumed):
        check(member("billing"), member("orders"))


@pytest.mark.slow
@pytest.mark.parametrize("is_open", [False, True])
@pytest.mark.parametrize("is_member_first", [False, True])
@pytest.mark.parametrize("other", ["billing", "Name.MEMBER", KINDS["mixin"]("billing")], ids=repr)
def test_a_member_and_each_spelling_fence_each_other(client, other, is_member_first, is_open):
    name = KINDS["mixin"]("billing")
    first, second = map(client.transaction, (name, other) if is_member_first else (other, name))
    first.produce("orders", "tea")
    if not is_open:
        first.abort()
    second.produce("orders", "coffee")
    with pytest.raises(RequestFailed, match=r"FENCED|EPOCH"):
        first.commit() if is_open else first.produce("orders", "tea")
    second.commit()
    assert [record.value for record in client.consume("orders", read_committed=True)] == [b"coffee"]


@pytest.mark.slow
def test_ids_that_are_shared_with_confluent_kafka(kafka_cluster):
    kafka, name = kafka_cluster().kafka, KINDS["mixin"]("billing")
    servers = {"bootstrap.servers": kafka.bootstrap_servers}
    kafka.produce("orders", "skipped")
    with kafka.transaction() as transaction:
        transaction.commit_offsets(name, {("orders", 0): 1})
    kafka.transaction(name).produce("orders", "aborted")
    kafka.produce("orders", "tea")

    # The new producer aborts the open transaction, without another call of `kafka`.
    producer = Producer({**servers, "transactional.id": name})
    producer.init_transactions(20)
    consumer = Consumer({**servers, "group.id": name, "auto.offset.reset": "earliest"})
    consumer.subscribe(["orders"])
    message = consumer.poll(20)
    consumer.close()
    assert message.value() == b"tea"
    assert str(name) in [each.group_id for each in kafka.groups()]

    producer.begin_transaction()
    producer.produce("orders", "fenced")
    producer.flush()
    kafka.transaction(name).produce("orders", "left open")
    with pytest.raises(KafkaException, match="fenced"):
        producer.commit_transaction(20)


@pytest.mark.slow
def test_subjects_and_seeds(client, member):
    name = unique_name()
    subject = member(f"{name}-value")
    client.seed({"topics": {member(name): {"records": ["7"]}}, "schemas": {subject: {"schema": '"int"'}}})
    assert client.consume(name)[0].value == client.registry.encode(subject, 7)
    client.registry.register(subject, '"long"', member("AVRO"))
    assert client.registry.versions(subject) == [1, 2]
    assert client.registry.schema(subject, member(1)) == '"int"'


@pytest.mark.quick_sample(one_in=2)
def test_a_record_value_is_still_the_symbol_with_its_name(client, member):
    topic, value = client.topic(), {"state": member("other")}
    state = {"name": "state", "type": {"type": "enum", "name": "State", "symbols": ["other", "MEMBER"]}}
    client.registry.register(f"{topic}-value", {"type": "record", "name": "Order", "fields": [state]})
    with client.transaction() as transaction:
        transaction.produce(topic, value)
    (record,) = client.assert_produced(topic, value, decode=True)
    assert record.value == {"state": "MEMBER"}


@pytest.mark.slow
@simulated(brokers=1)
async def test_the_simulation(world, member):
    async def serve(argument):
        received.append(argument)

    received, name = [], member("orders")
    service = world.start(name, serve, name)
    await world.topic(name)
    await world.produce(name, "tea")
    assert [f"{record.topic}" for record in await world.consume(name)] == ["orders"]
    assert f"{service.host.name}" == "orders"
    assert world.services[name] is service
    assert received[0] is name


@pytest.mark.slow
def test_a_header_name_as_confluent_kafka_writes_it(kafka, kafka_topic):
    headers = {KINDS["mixin"]("reason"): "late"}
    producer = Producer({"bootstrap.servers": kafka.bootstrap_servers})
    producer.produce(kafka_topic, "tea", headers=headers)
    producer.flush()
    kafka.assert_produced(kafka_topic, headers=headers)


@pytest.mark.slow
def test_a_cluster(member):
    seed, config = {"topics": [member("orders")]}, {member("num.partitions"): member(2)}
    with Cluster(sasl=member("OAUTHBEARER"), user=member("bob"), seed=seed, config=config) as cluster:
        assert len(cluster.kafka.leaders("orders")) == 2

        for scopes in ("read", member("read"), iter([member("read")])):
            token = cluster.clients.token(member("bob"), scopes=scopes)
            claims = jwt.decode(token, options={"verify_signature": False})
            assert claims["sub"] == "bob"
            assert claims["scope"] == ["read"]

        command = [sys.executable, "-c", "import os, sys; print(os.environ['A'], sys.argv[1])", member("c")]
        with cluster.run(command, env={member("A"): member("b")}) as program:
            program.wait()
            assert program.output.split() == ["b", "c"]

        cluster.snapshot(member("before"))
        cluster.restore("before")


@pytest.mark.slow
def test_faults_and_requests_with_a_generator_of_apis(kafka_cluster):
    cluster, member = kafka_cluster(2), KINDS["plain"]
    topic, own = cluster.kafka.topic(partitions=2), member("blumfeld-testing")
    by_name = Enum("Error", "NotLeaderOrFollowerException").NotLeaderOrFollowerException
    for error in (ErrorCode.NOT_LEADER_OR_FOLLOWER, member("NOT_LEADER_OR_FOLLOWER"), by_name):
        with cluster.fault(iter([member("produce")]), error=error, topic=member(topic), client_id=own, times=1):
            for partition in (0, 1):
                cluster.kafka.produce(topic, "tea", partition=partition)
    requests = cluster.requests(api=iter(["produce"]), client_id=own, topic=member(topic))
    assert {request.api for request in requests} == {"PRODUCE"}
    assert [error for request in requests for error in request.errors] == ["NOT_LEADER_OR_FOLLOWER"] * 6


GROUP = KINDS["mixin"]("billing")


@pytest.mark.quick_sample(one_in=6)
@pytest.mark.parametrize(
    ("commits", "asked", "is_noted"),
    [
        ([], GROUP, False),
        ([("Name.MEMBER", 1)], GROUP, True),
        ([("Name.MEMBER", 1)], "billing", False),
        ([("Name.MEMBER", 1), ("billing", 1)], GROUP, False),
        ([(GROUP, 1), ("billing", 2)], GROUP, False),
        ([(GROUP, 1), ("Name.MEMBER", 2)], GROUP, True),
    ],
)
def test_offsets_that_only_the_other_spelling_of_a_group_has_are_noted(monkeypatch, commits, asked, is_noted):
    notes = []
    monkeypatch.setattr(notices, "test_note_takers", [notes.append])
    with simulated_kafka() as client, owners.running(Owner(Kind.TEST)) as test, test.cleanup:
        topic = client.topic()
        for group, offset in commits:
            with client.transaction() as transaction:
                transaction.commit_offsets(group, {(topic, 0): offset})
        client.committed(asked)
    assert len(notes) == is_noted
    assert all("group.id to Name.MEMBER.value" in note for note in notes)
