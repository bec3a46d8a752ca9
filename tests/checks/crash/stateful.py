"""A service with state, batches or several topics, for the tests of `crash-test`. Its argument selects the form.

Correct: `batches`, which flushes only every five records and at shutdown.
Bugs: `memory` keeps totals in memory, `unchecked` ignores errors in its second topic, `retry` commits its retry topic
first, and `random-group` joins a new group at each start.
"""

import json
import os
import signal
import sys
import threading
import uuid
from collections import Counter
from contextlib import suppress

from confluent_kafka import Consumer, KafkaException, Producer

form = sys.argv[1]
servers = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"], "log_level": 0}
stopping = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stopping.set())
consumer = Consumer(
    {**servers, "group.id": uuid.uuid4().hex if form == "random-group" else "billing", "enable.auto.commit": False}
)
producer = Producer(servers)
batch, totals = [], Counter()


def send(topic, value, key=None, *, is_checked=True):
    producer.produce(topic, json.dumps(value), key, on_delivery=lambda error, _: error and is_checked and os._exit(1))
    producer.flush()


def handle(message):
    order = json.loads(message.value())
    if form == "memory":
        totals[order["customer"]] += round(float(order["total"]) * 100)
        send("totals", {"cents": totals[order["customer"]]}, order["customer"])
    elif form == "retry" and (message.topic(), order["id"]) == ("orders", "o-105"):
        send("orders-retry", order)
    else:
        if message.topic() == "orders-retry":
            consumer.commit(asynchronous=False)
        send("invoices", {"order": order["id"]})
    if form == "unchecked":
        send("letters", {"order": order["id"]}, is_checked=False)


def flush():
    while batch:
        with suppress(KeyError, TypeError, ValueError):
            handle(batch.pop(0))
    with suppress(KafkaException):
        consumer.commit(asynchronous=False)


consumer.subscribe(["orders", "orders-retry"] if form == "retry" else ["orders"])
while not stopping.is_set():
    if (message := consumer.poll(0.05)) is not None and not message.error():
        batch.append(message)
        if form != "batches" or len(batch) == 5:
            flush()
flush()
consumer.close()
