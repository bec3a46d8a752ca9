"""A service with two workers that commits its highest finished offset. It skips the order in its argument."""

import json
import os
import sys
from concurrent.futures import ThreadPoolExecutor
from queue import SimpleQueue

from confluent_kafka import Consumer, Producer

servers = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}
consumer = Consumer({**servers, "group.id": "billing", "enable.auto.commit": False})
producer, workers, finished, highest = Producer(servers), ThreadPoolExecutor(2), SimpleQueue(), {}


def handle(message):
    if json.loads(message.value())["id"] != sys.argv[1]:
        producer.produce("invoices", message.value())
        producer.flush()
    finished.put(message)


consumer.subscribe(["orders"])
while True:
    # This order of partitions is the worst one that a client may return.
    for message in sorted(consumer.consume(100, 0.2), key=lambda message: message.partition() or 0):
        if not message.error():
            workers.submit(handle, message)
    while not finished.empty():
        if (message := finished.get()).offset() > highest.get(message.partition(), -1):
            highest[message.partition()] = message.offset()
            consumer.commit(message, asynchronous=False)
