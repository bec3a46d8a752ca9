"""A service that writes an invoice for each order, on its client's default settings.

Usage: python billing.py CLIENT AUTO_OFFSET_RESET
"""

import os
import sys


def with_confluent_kafka(servers: str, start: str) -> None:
    from confluent_kafka import Consumer, Producer

    producer = Producer({"bootstrap.servers": servers})
    consumer = Consumer({"bootstrap.servers": servers, "group.id": "billing", "auto.offset.reset": start})
    consumer.subscribe(["orders"])
    while True:
        message = consumer.poll(1.0)
        if message is not None and not message.error():
            producer.produce("invoices", message.value())
            producer.flush()


def with_kafka_python(servers: str, start: str) -> None:
    from kafka import KafkaConsumer, KafkaProducer

    producer = KafkaProducer(bootstrap_servers=servers)
    for record in KafkaConsumer("orders", bootstrap_servers=servers, group_id="billing", auto_offset_reset=start):
        producer.send("invoices", record.value)
        producer.flush()


if __name__ == "__main__":
    serve = {"confluent-kafka": with_confluent_kafka, "kafka-python": with_kafka_python}[sys.argv[1]]
    serve(os.environ["KAFKA_BOOTSTRAP_SERVERS"], sys.argv[2])
