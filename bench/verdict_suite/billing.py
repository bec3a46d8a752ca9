"""A service on its client's default settings that takes time over each order, and can have a late bug.

Usage: python billing.py CLIENT STEP_SECONDS BUG
"""

import asyncio
import json
import os
import sys
import threading
import time
from collections.abc import Iterator

CLIENT, STEP_S, BUG = sys.argv[1], float(sys.argv[2]), sys.argv[3]
SERVERS = os.environ["KAFKA_BOOTSTRAP_SERVERS"]


def bill(value: bytes) -> Iterator[tuple[str, bytes]]:
    """Yield the topic and value of each record that an order causes."""
    order = json.loads(value)
    time.sleep(STEP_S)
    if order["cups"] == 0 and BUG == "dead-thread":
        raise ValueError("an empty order")
    if order["cups"] == 0 and BUG != "bills-empty":
        return
    invoice = json.dumps({"order": order["id"], "total": order["cups"] * 2}).encode()
    yield "invoices", invoice
    time.sleep(STEP_S)
    if BUG == "twice":
        yield "invoices", invoice
    if BUG == "dead-letter":
        yield "orders.dead", value
    if BUG == "crash":
        raise RuntimeError("cannot update the ledger")
    yield "ledger", invoice


def with_confluent_kafka() -> None:
    from confluent_kafka import Consumer, Producer

    producer = Producer({"bootstrap.servers": SERVERS})
    consumer = Consumer({"bootstrap.servers": SERVERS, "group.id": "billing"})
    consumer.subscribe(["orders"])
    try:
        while True:
            message = consumer.poll(1.0)
            if message is not None and not message.error():
                for topic, value in bill(message.value() or b""):
                    producer.produce(topic, value)
                    producer.flush()
    finally:
        consumer.close()


def with_kafka_python() -> None:
    from kafka import KafkaConsumer, KafkaProducer

    producer = KafkaProducer(bootstrap_servers=SERVERS)
    consumer = KafkaConsumer("orders", bootstrap_servers=SERVERS, group_id="billing")
    try:
        for record in consumer:
            for topic, value in bill(record.value):
                producer.send(topic, value).get()
    finally:
        consumer.close()


async def with_aiokafka() -> None:
    from aiokafka import AIOKafkaConsumer, AIOKafkaProducer

    async with (
        AIOKafkaProducer(bootstrap_servers=SERVERS) as producer,
        AIOKafkaConsumer("orders", bootstrap_servers=SERVERS, group_id="billing") as consumer,
    ):
        async for record in consumer:
            for topic, value in bill(record.value):
                await producer.send_and_wait(topic, value)


def serve() -> None:
    if CLIENT == "aiokafka":
        asyncio.run(with_aiokafka())
    else:
        {"confluent-kafka": with_confluent_kafka, "kafka-python": with_kafka_python}[CLIENT]()


if __name__ == "__main__":
    if BUG == "dead-thread":  # as beside a web server
        threading.Thread(target=serve, daemon=True).start()
        threading.Event().wait()
    serve()
