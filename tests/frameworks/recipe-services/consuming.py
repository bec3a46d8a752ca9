"""The consumer loop of the recipes' services. An error ends the process without a commit."""

import os

from confluent_kafka import Consumer


def orders(variable="KAFKA_BOOTSTRAP_SERVERS"):
    """Yield each record, and commit it when the caller asks for the next."""
    settings = {"group.id": "shop", "auto.offset.reset": "earliest", "enable.auto.commit": False}
    consumer = Consumer({"bootstrap.servers": os.environ[variable], **settings})
    consumer.subscribe(["orders"])
    while True:
        message = consumer.poll(0.1)
        if message is not None and not message.error():
            yield message
            consumer.commit(message, asynchronous=False)
