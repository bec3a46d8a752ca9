"""What `blumfeld produce` writes and reports, against a simulated broker and a registry in memory."""

from __future__ import annotations

import json

import pytest

from blumfeld.cli.commands import produce
from blumfeld.client.producer.partitioner import partition_for
from blumfeld.client.producer.sender import Sender
from blumfeld.schemas.serde import Serde
from tests.cli.simulated_records import REGISTRY_URL, simulated_commands

ORDER = {"price": 600, "quantity": 6}


def avro(*names):
    return json.dumps({"name": "Order", "type": "record", "fields": [{"name": name, "type": "int"} for name in names]})


@pytest.fixture(scope="module")
def cli():
    with simulated_commands() as commands:
        yield commands


@pytest.mark.parametrize("partitions", [1, 3])
def test_each_line_is_written_once_and_in_order_to_the_partition_of_its_key(cli, partitions):
    topic, keys = cli.topic(*[()] * partitions), [b"%d" % (n % 7) for n in range(20)]
    lines = b"".join(b"%s:%d\n" % (key, n) for n, key in enumerate(keys))
    result = cli.run("produce", topic, "--key-separator", ":", stdin=lines)
    assert (result.code, result.err) == (0, f"Produced 20 records to {topic}\n")
    stored = sorted(cli.kafka.consume(topic), key=lambda record: (record.partition, record.offset))
    expected = sorted((partition_for(key, partitions), n) for n, key in enumerate(keys))
    assert [(record.partition, int(record.value)) for record in stored] == expected


@pytest.mark.quick_sample(one_in=5)
@pytest.mark.parametrize(
    ("schemas", "arguments", "has_hint"),
    [
        ([avro("price")], ["a", "b"], True),
        ([], ["a", "b"], False),
        ([avro("price")], ["a", "--quiet"], False),
        ([avro("price")], ["a", "--no-registry"], False),
        ([avro("price")], ["--raw"], False),
        ([avro("price")], ["--key", "k", "--tombstone"], False),
        ([avro("price")], ['{"price": 1}', "--registry", REGISTRY_URL], False),
    ],
)
def test_plain_values_in_a_topic_with_a_schema_cause_one_hint(cli, schemas, arguments, has_hint):
    topic = cli.topic(schemas=schemas)
    result = cli.run("produce", topic, *arguments, stdin=b"a")
    hint = f"Hint: the subject {topic}-value exists, but values are sent unencoded. To encode them, add --registry"
    assert result.code == 0
    assert [line for line in result.screen if "Hint" in line] == [f"{hint} {REGISTRY_URL}"] * has_hint


@pytest.mark.quick_sample(one_in=7)
@pytest.mark.parametrize(
    ("moment", "schemas", "error"),
    [
        ("before encoding", [avro("price", "quantity")], None),
        ("before encoding", [avro("quantity", "price")], None),
        ("before encoding", [avro("other"), avro("price", "quantity")], None),
        ("before encoding", [], "The registry no longer has the subject"),
        ("before sending", [avro("price", "quantity")], None),
        ("before sending", [avro("price", "quantity"), avro("newer")], None),
        ("before sending", [avro("quantity", "price")], "schema ID no longer has the same meaning"),
    ],
)
def test_no_record_is_written_with_a_schema_id_of_an_earlier_cluster(cli, monkeypatch, moment, schemas, error):
    topic = cli.topic(schemas=[avro("price", "quantity")])
    clients, read_input = [], produce.read_input

    def restore(now):
        if now == moment:
            cli.registry.texts = schemas
            clients[0].generation.advance()

    def create_sender(cluster, **options):
        clients.append(cluster)
        return Sender(cluster, **options)

    async def restoring_input(*arguments):
        async for lines in read_input(*arguments):
            restore("before encoding")
            yield lines

    async def restoring_send(sender, lines, batch_size, send=produce.LineSender.send):
        if lines:
            restore("before sending")
        await send(sender, lines, batch_size)

    monkeypatch.setattr(produce, "Sender", create_sender)
    monkeypatch.setattr(produce, "read_input", restoring_input)
    monkeypatch.setattr(produce.LineSender, "send", restoring_send)
    result = cli.run("produce", topic, json.dumps(ORDER), "--registry", REGISTRY_URL)
    stored = [Serde(cli.registry).decode(record.value).value for record in cli.kafka.consume(topic)]
    assert (result.code, stored) == ((1, []) if error else (0, [ORDER]))
    assert (error or "Produced 1 record") in result.err


@pytest.mark.quick_sample(one_in=2)
@pytest.mark.parametrize(
    ("partitions", "written", "later"),
    [((0, 0, 0), [b"1"], ""), ((0, 1, 0), [b"1", b"3"], "; 1 later record(s) had already been sent")],
)
def test_a_stop_at_a_rejected_line_counts_the_later_lines_that_were_written(cli, partitions, written, later):
    topic = cli.kafka.topic(partitions=2, config={"max.message.bytes": 200})
    lines = [{"partition": at, "value": value} for at, value in zip(partitions, ("1", "2" * 200, "3"), strict=True)]
    result = cli.run("produce", topic, "--json", stdin="".join(f"{json.dumps(line)}\n" for line in lines).encode())
    assert (result.code, [record.value for record in cli.kafka.consume(topic)]) == (1, written)
    assert result.screen[0].startswith("Error: line 2 was not sent")
    assert result.screen[1] == f"Stopped at the first error{later}"
