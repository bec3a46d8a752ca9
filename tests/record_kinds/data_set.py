"""Records of every kind, which confluent-kafka writes and reads. Its deserializers decide what a record means.

Each of the three formats has one topic with schema IDs as prefixes, and one with schema IDs in headers.
"""

from __future__ import annotations

import json
from contextlib import ExitStack, closing, contextmanager
from decimal import Decimal
from functools import cache
from typing import Any, NamedTuple

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.schema_registry import SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import SerializationContext
from google.protobuf import json_format, message_factory

from blumfeld.schemas.protobuf.compiler import compile_file

TOPICS = [f"{name}-{place}" for name in ("avro", "json", "protobuf") for place in ("header", "prefix")]
PARTITIONS = 3
PARTS = ("key", "value")
TIMEOUT_S = 60


def order(item="", cents=0, paid=False, price="0", vip=None):
    guests = [] if vip is None else [{"vip": vip}]
    return {"item": item, "cents": cents, "paid": paid, "price": Decimal(price), "guests": guests}


WRITES = [
    # transaction, partition, table in the key, value
    (None, 0, 1, order("tea", 450, True, "4.50", vip=True)),
    (None, 0, 0, order()),  # with IDs in headers, Protobuf has no bytes, and Avro's bytes resemble a prefix
    (None, 1, 2, order('=thé "☕"\n', -1, False, "-0.25", vip=False)),
    ("aborted", 1, 3, order("cake", 300, False, "3.00")),
    ("committed", 1, 4, order("soup", 0, True, "10.00", vip=False)),
    (None, 1, 2, None),
    (None, 2, None, order("water", 100, False, "1.00")),
    ("open", 2, 5, order("wine", 900, False, "4.50")),
    (None, 2, 6, order("bread", 200, True, "2.00")),  # the open transaction hides it from read_committed
]


def _avro_record(name, **types):
    return {"type": "record", "name": name, "fields": [{"name": field, "type": kind} for field, kind in types.items()]}


AVRO = {
    "key": _avro_record("Key", table="int"),
    "value": _avro_record(
        "Order",
        item="string",
        cents="long",
        paid="boolean",
        price={"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2},
        guests={"type": "array", "items": _avro_record("Guest", vip="boolean")},
    ),
}
JSON_SCHEMA = {
    "key": {"title": "Key", "type": "object", "required": ["table"]},
    "value": {"title": "Order", "type": "object", "required": list(order())},
}
PROTOBUF = """
syntax = "proto3";
message Key { int32 table = 1; }
message Guest { bool vip = 1; }
message Order { string item = 1; int64 cents = 2; bool paid = 3; double price = 4; repeated Guest guests = 5; }
"""


class Record(NamedTuple):
    """A record with its deserialized key and value. `raw` has their bytes, by part."""

    topic: str
    partition: int
    offset: int
    key: Any
    value: Any
    raw: dict[str, bytes | None]
    headers: list[tuple[str, bytes | None]]

    @property
    def position(self):
        return self.topic, self.partition, self.offset


@cache
def _message_class(part):
    return message_factory.GetMessageClass(
        compile_file(PROTOBUF, {}).file.message_types_by_name["Key" if part == "key" else "Order"]
    )


def _attributes(message):
    """Return the fields of a Protobuf message as an application sees them."""
    fields = {field.name: getattr(message, field.name) for field in message.DESCRIPTOR.fields}
    if "guests" in fields:
        fields["guests"] = list(map(_attributes, message.guests))
    return fields


def from_json(topic, part, document):
    """Convert the JSON form of a key or value to what `read` returns for it."""
    if document is None:
        return None
    if topic.startswith("protobuf"):
        return _attributes(json_format.ParseDict(document, _message_class(part)()))
    if topic.startswith("avro") and part == "value":
        return document | {"price": Decimal(document["price"])}
    return document


def to_object(topic, part, value):
    """Return the object that an application produces for a key or value."""
    is_message = value is not None and topic.startswith("protobuf")
    return _message_class(part)(**_with_floats(value)) if is_message else value


def _serializer(registry, topic, part):
    settings = {"schema.id.serializer": header_schema_id_serializer} if topic.endswith("header") else {}
    if topic.startswith("avro"):
        return AvroSerializer(registry, json.dumps(AVRO[part]), conf=settings)
    if topic.startswith("json"):
        return JSONSerializer(json.dumps(JSON_SCHEMA[part]), registry, _with_floats, conf=settings)
    serialize = ProtobufSerializer(_message_class(part), registry, settings)
    return lambda value, context: serialize(to_object(topic, part, value), context)


def _with_floats(value, _context=None):
    return json.loads(json.dumps(value, default=float))


def _deserializer(registry, topic, part):
    if topic.startswith("avro"):
        # It refuses fewer than six bytes even if the ID is in a header, and ignores bytes after the value.
        deserialize = AvroDeserializer(registry)
        return lambda data, context: deserialize(data and data.ljust(6, b"\0"), context)
    if topic.startswith("json"):
        return JSONDeserializer(None, schema_registry_client=registry)
    deserialize = ProtobufDeserializer(_message_class(part), schema_registry_client=registry)
    return lambda data, context: None if data is None else _attributes(deserialize(data, context))


def create_topics(cluster):
    for topic in TOPICS:
        cluster.kafka.topic(topic, partitions=PARTITIONS)


@contextmanager
def written(cluster):
    """Write `WRITES` to each topic. The producers stay open, because closing one aborts its transaction."""
    with SchemaRegistryClient({"url": cluster.registry.url}) as registry, ExitStack() as stack:
        transactions = {transaction for transaction, *_ in WRITES}
        producers = {name: stack.enter_context(_producer(cluster, name)) for name in transactions}
        serializers = {(topic, part): _serializer(registry, topic, part) for topic in TOPICS for part in PARTS}
        for transaction, partition, table, value in WRITES:
            parts = {"key": None if table is None else {"table": table}, "value": value}
            records = [_serialize(serializers, topic, parts) | {"partition": partition} for topic in TOPICS]
            _produce(producers[transaction], records, transaction)
        yield


def _serialize(serializers, topic, parts):
    record = {"topic": topic, "headers": [("waiter", b"Ada")]}
    for part, value in parts.items():
        if value is not None:
            record[part] = serializers[topic, part](value, SerializationContext(topic, part, record["headers"]))
    return record


def _producer(cluster, transaction):
    settings = {"transactional.id": transaction, "transaction.timeout.ms": 900_000} if transaction else {}
    return Producer({"bootstrap.servers": cluster.bootstrap_servers, **settings})


def _produce(producer, records, transaction):
    if transaction:
        producer.init_transactions(TIMEOUT_S)
        producer.begin_transaction()
    for record in records:
        producer.produce(**record)
    producer.list_topics(timeout=TIMEOUT_S)  # or librdkafka looks up the topics only after a second
    assert producer.flush(TIMEOUT_S) == 0
    if transaction == "committed":
        producer.commit_transaction(TIMEOUT_S)
    elif transaction == "aborted":
        producer.abort_transaction(TIMEOUT_S)


def read(cluster, registry_url, isolation_level="read_uncommitted"):
    """Return the records of all topics, ordered by position."""
    records = []
    with SchemaRegistryClient({"url": registry_url}) as registry:
        deserializers = {(topic, part): _deserializer(registry, topic, part) for topic in TOPICS for part in PARTS}
        for message in _consume(cluster, isolation_level):
            topic, headers = message.topic(), message.headers() or []
            raw = {"key": message.key(), "value": message.value()}
            key, value = (
                deserializers[topic, part](raw[part], SerializationContext(topic, part, headers)) for part in PARTS
            )
            records.append(Record(topic, message.partition(), message.offset(), key, value, raw, headers))
    return sorted(records)


def _consume(cluster, isolation_level):
    settings = {
        "bootstrap.servers": cluster.bootstrap_servers,
        "group.id": "oracle",
        "isolation.level": isolation_level,
        "enable.auto.commit": False,
        "enable.partition.eof": True,
        "fetch.wait.max.ms": 10,
    }
    messages, unfinished = [], {(topic, partition) for topic in TOPICS for partition in range(PARTITIONS)}
    with closing(Consumer(settings)) as consumer:
        consumer.assign([TopicPartition(*partition, OFFSET_BEGINNING) for partition in unfinished])
        while unfinished:
            message = consumer.poll(TIMEOUT_S)
            assert message is not None, f"the end of {unfinished} was not reached"
            if message.error():
                assert message.error().code() == KafkaError._PARTITION_EOF
                unfinished.discard((message.topic(), message.partition()))
            else:
                messages.append(message)
    return messages
