"""A transaction whose first write has failed cannot be committed, and an abort lets the producer continue."""

import pytest

from blumfeld.client.errors import ClientError
from blumfeld.client.producer.transactional import TransactionalProducer
from blumfeld.client.producing import Message
from blumfeld.protocol.keys import ApiKey, request_class
from blumfeld.testing import unique_name
from tests.helpers.simulated_kafka import simulated_kafka


@pytest.fixture(scope="module")
def client():
    with simulated_kafka() as client:
        yield client


@pytest.mark.slow
@pytest.mark.parametrize("is_delivered", [False, True], ids=["request lost", "response lost"])
@pytest.mark.parametrize(
    ("old_protocol", "failing"),
    [
        (True, ApiKey.ADD_PARTITIONS_TO_TXN),
        (True, ApiKey.ADD_OFFSETS_TO_TXN),
        (True, ApiKey.TXN_OFFSET_COMMIT),
        (False, ApiKey.TXN_OFFSET_COMMIT),
    ],
)
def test_an_abort_clears_a_failed_first_write(client, monkeypatch, old_protocol, failing, is_delivered):
    topic, group, send = client.topic(partitions=1), unique_name("shop"), client._cluster.broker
    producer = TransactionalProducer(client._cluster, unique_name("till"), old_protocol=old_protocol)

    async def fail(node, request, **options):
        if not isinstance(request, request_class(failing)):
            return await send(node, request, **options)
        if is_delivered:
            await send(node, request, **options)
        raise ClientError("injected")

    def produce(value):
        return producer.send(topic, [Message(value)], now_ms=client._now_ms())

    adds_partition = failing == ApiKey.ADD_PARTITIONS_TO_TXN
    first_write = produce(b"tea") if adds_partition else producer.commit_offsets(group, {(topic, 0): 1})
    with monkeypatch.context() as patch:
        patch.setattr(client._cluster, "broker", fail)
        with pytest.raises(ClientError, match="injected"):
            client._run(first_write)
    with pytest.raises(ClientError, match="abort the transaction"):
        client._run(producer.end(committed=True))
    client._run(producer.end(committed=False))
    client._run(produce(b"coffee"))
    client._run(producer.end(committed=True))
    assert [record.value for record in client.consume(topic, count=1, read_committed=True)] == [b"coffee"]
    assert client.committed(group) == {}


@pytest.mark.parametrize("commits_offsets", [False, True])
def test_an_abort_does_not_revive_a_fenced_producer(client, commits_offsets):
    topic, name = client.topic(partitions=1), unique_name("till")
    fenced, successor = (TransactionalProducer(client._cluster, name, old_protocol=True) for _ in range(2))
    client._run(fenced.begin())
    client._run(successor.begin())

    def write(producer):
        if commits_offsets:
            return client._run(producer.commit_offsets(name, {(topic, 0): 1}))
        return client._run(producer.send(topic, [Message(b"tea")], now_ms=client._now_ms()))

    with pytest.raises(ClientError, match="PRODUCER_FENCED"):
        write(fenced)
    client._run(fenced.end(committed=False))
    with pytest.raises(ClientError, match="cannot continue"):
        write(fenced)
    write(successor)
    client._run(successor.end(committed=True))
