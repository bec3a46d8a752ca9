"""A service for the tests of `crash-test`. It is correct, unless its arguments name a bug.

Forms: `consumer-protocol`, `transactions`, `table` (SQLite instead of a topic), `avro`, `join`, `outbox`, `notice`,
`dead-letters`.
Bugs: `commit-first`, `ignore-errors`, `offsets-outside`, `no-dedup`, `drop-batch`, `no-flush`, `ignore-sigterm`,
`zombie`, `no-commit`, `short-flush`, `long-flush`, `commit-at-revoke`, `unconfirmed` (dead letters).
"""

import json
import os
import signal
import sqlite3
import sys
import threading
import time
import uuid

from confluent_kafka import Consumer, KafkaException, Producer

traits = set(sys.argv[1:])
servers = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"], "log_level": 0}
stopping = threading.Event()
signal.signal(signal.SIGTERM, signal.SIG_IGN if "ignore-sigterm" in traits else lambda *_: stopping.set())
protocol = {"group.protocol": "consumer"} if "consumer-protocol" in traits else {"heartbeat.interval.ms": 100}
consumer = Consumer({**servers, **protocol, "group.id": "billing", "enable.auto.commit": False})
producer = Producer(servers | ({"transactional.id": str(uuid.uuid4())} if "transactions" in traits else {}))
database = sqlite3.connect("state.db")
database.executescript(
    "pragma synchronous = off; create table if not exists seen (id primary key);"
    "create table if not exists balance (customer primary key, total);"
    "create table if not exists outbox (invoice); create table if not exists customer (id primary key, city)"
)
loads, dumps, failures = json.loads, json.dumps, []
if "avro" in traits:
    from confluent_kafka.schema_registry import SchemaRegistryClient
    from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
    from confluent_kafka.serialization import SerializationContext

    registry = SchemaRegistryClient({"url": os.environ["SCHEMA_REGISTRY_URL"]})
    fields = [{"name": name, "type": "string"} for name in ("id", "order", "total")]
    serializer = AvroSerializer(registry, json.dumps({"type": "record", "name": "Invoice", "fields": fields}))
    deserializer = AvroDeserializer(registry)

    def loads(value):
        return deserializer(value, SerializationContext("orders", "value"))

    def dumps(value):
        return serializer(value, SerializationContext("invoices", "value"))


def send(value):
    producer.produce("invoices", value, on_delivery=lambda error, _: error and failures.append((error, value)))


def flush():
    if "long-flush" in traits:
        producer.flush(10)
        return
    while producer.flush(0.05):
        if stopping.is_set() and "no-flush" in traits:
            return
    if failures and "dead-letters" in traits:
        while failures:
            producer.produce("orders.dlq", failures.pop()[1])
        if "unconfirmed" not in traits:
            producer.flush()
    if failures and "ignore-errors" not in traits:
        raise KafkaException(failures[0][0])


def handle(message):
    try:
        order = loads(message.value())
        invoice = {"id": str(uuid.uuid4()), "order": order["id"], "total": order.get("total")}
    except Exception:
        if "drop-batch" in traits:
            raise ValueError from None
        return
    with database:
        if message.topic() == "customers":
            database.execute("replace into customer values (:id, :city)", order)
        elif "join" in traits:
            (city,) = database.execute("select city from customer where id = :customer", order).fetchone() or [None]
            send(dumps(invoice | {"city": city, "customer": order["customer"]}))
        elif "outbox" in traits:
            database.execute("insert into outbox values (?)", [dumps(invoice)])
        elif "table" not in traits:
            send(dumps(invoice))
        elif database.execute("insert or ignore into seen values (:id)", order).rowcount or "no-dedup" in traits:
            update = "on conflict do update set total = round(total + excluded.total, 2)"
            database.execute(f"insert into balance values (:customer, 0 + :total) {update}", order)


def relay():
    """Send the outbox's invoices, long after their inputs were committed."""
    with sqlite3.connect("state.db", isolation_level=None) as own:
        while True:
            time.sleep(0.5)
            for row, invoice in own.execute("select rowid, invoice from outbox").fetchall():
                failures.clear()
                send(invoice)
                producer.flush()
                own.execute("delete from outbox where rowid = ? and ?", [row, not failures])


def commit():
    try:
        consumer.commit(asynchronous=False)
    except KafkaException as error:
        print("the commit failed:", error)


def on_revoke(*_):
    if "zombie" in traits:
        stopping.wait()
    if "commit-at-revoke" in traits:
        commit()


if "transactions" in traits:
    producer.init_transactions()
if "outbox" in traits:
    threading.Thread(target=relay, daemon=True).start()
if "notice" in traits:
    producer.produce("lifecycle", "started")
    flush()
consumer.subscribe(["customers", "orders"] if "join" in traits else ["orders"], on_revoke=on_revoke)
while not stopping.is_set():
    if not (batch := [message for message in consumer.consume(4, 0.02) if not message.error()]):
        if "commit-at-revoke" in traits and not producer.flush(0):
            commit()
        continue
    if traits & {"short-flush", "commit-at-revoke"}:
        for message in batch:
            handle(message)
        if "short-flush" in traits:
            producer.flush(0.5)  # it does not wait for a record that is being retried
            commit()
        continue
    if "commit-first" in traits:
        commit()
    if "transactions" in traits:
        producer.begin_transaction()
    try:
        for message in batch:
            handle(message)
    except ValueError:
        print("skipping a bad batch")
    if "outbox" not in traits:
        flush()
    if "transactions" in traits and "offsets-outside" not in traits:
        positions = consumer.position(consumer.assignment())
        producer.send_offsets_to_transaction(positions, consumer.consumer_group_metadata())
        producer.commit_transaction()
    elif "transactions" in traits:
        producer.commit_transaction()
        commit()
    elif not traits & {"commit-first", "no-commit"}:
        commit()
consumer.close()
os._exit(0)  # without waiting for the producer
