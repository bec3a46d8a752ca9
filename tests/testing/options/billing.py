"""A service that starts at `latest` and takes its settings from the environment. Its argument selects the client."""

import os
import runpy
import sys
from pathlib import Path

SERVERS = os.environ.get("KAFKA_BOOTSTRAP_SERVERS")


def with_confluent():
    from confluent_kafka import Consumer, Producer

    path = os.environ.get("BLUMFELD_CLIENT_LIBRDKAFKA")
    lines = Path(path).read_text().splitlines() if path else []
    settings = dict(line.split("=", 1) for line in lines if line and not line.startswith("#"))
    settings["bootstrap.servers"] = SERVERS
    consumer, producer = Consumer({**settings, "group.id": "billing"}), Producer(settings)
    consumer.subscribe(["orders"])
    while True:
        if (order := consumer.poll(1)) is not None and not order.error():
            producer.produce("invoices", b"invoice for " + order.value())
            producer.flush()
            consumer.commit(order, asynchronous=False)


def with_kafka_python():
    from kafka import KafkaConsumer, KafkaProducer

    path = os.environ.get("BLUMFELD_CLIENT_PYTHON")
    settings = {**(runpy.run_path(path)["SETTINGS"] if path else {}), "bootstrap_servers": SERVERS}
    producer, consumer = KafkaProducer(**settings), KafkaConsumer("orders", group_id="billing", **settings)
    for order in consumer:
        producer.send("invoices", b"invoice for " + order.value).get()
        consumer.commit()


if __name__ == "__main__":
    {"confluent": with_confluent, "kafka-python": with_kafka_python}[sys.argv[1]]()
