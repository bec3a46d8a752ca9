"""A service that copies each record from one topic to another, written in the usual ways for each Python client."""

import asyncio
import threading
from contextlib import closing

import aiokafka
import confluent_kafka
import kafka as kafka_python

from blumfeld.testing import Kafka

INPUT, OUTPUT = "orders", "receipts"
GROUP = "shop"
HEARTBEAT_MS = 500
STOP = b"stop"


def with_kafka_python(servers, is_blocking, handle):
    consumer = kafka_python.KafkaConsumer(
        INPUT,
        bootstrap_servers=servers,
        group_id=GROUP,
        auto_offset_reset="earliest",
        heartbeat_interval_ms=HEARTBEAT_MS,
    )

    def polled():
        while True:
            yield from (record for batch in consumer.poll(100).values() for record in batch)

    for record in consumer if is_blocking else polled():
        if not handle(record.offset, record.value):
            break
    consumer.close(autocommit=False)


def with_confluent(servers, is_blocking, handle):
    settings = {"group.id": GROUP, "auto.offset.reset": "earliest", "heartbeat.interval.ms": HEARTBEAT_MS}
    with closing(confluent_kafka.Consumer({"bootstrap.servers": servers, **settings})) as consumer:
        consumer.subscribe([INPUT])
        while True:
            message = consumer.poll() if is_blocking else consumer.poll(0.1)
            if message is not None and not message.error() and not handle(message.offset(), message.value()):
                return


def with_aiokafka(servers, is_blocking, handle):
    async def serve():
        settings = {"group_id": GROUP, "auto_offset_reset": "earliest", "heartbeat_interval_ms": HEARTBEAT_MS}
        async with aiokafka.AIOKafkaConsumer(INPUT, bootstrap_servers=servers, **settings) as consumer:
            while True:
                batches = (
                    [[await consumer.getone()]] if is_blocking else (await consumer.getmany(timeout_ms=100)).values()
                )
                if not all(handle(record.offset, record.value) for batch in batches for record in batch):
                    return

    asyncio.run(serve())


CLIENTS = {"kafka-python": with_kafka_python, "confluent": with_confluent, "aiokafka": with_aiokafka}


class Service:
    """The service in a thread. While `is_silent`, it is broken: it consumes, and produces nothing."""

    def __init__(self, servers, client, *, is_blocking):
        self._kafka = Kafka(servers)
        self._thread = threading.Thread(target=CLIENTS[client], args=(servers, is_blocking, self._handle), daemon=True)
        self.is_silent = False
        self.received = []

    def _handle(self, offset, value):
        if value == STOP:
            return False
        if not self.is_silent:
            self._kafka.produce(OUTPUT, value)
        self.received.append((offset, value))
        return True

    def start(self):
        if self._thread.ident is None:
            self._thread.start()

    def stop(self):
        self._kafka.produce(INPUT, STOP)  # nothing else interrupts a blocking consumer
        self._thread.join(20)
        self._kafka.close()
