"""Track stock levels. After a failed commit, the service keeps polling and so rejoins its group."""

import logging

from confluent_kafka import Consumer, KafkaException


def run(bootstrap_servers, group, levels, stop):
    """Store the latest level of each product in the dictionary `levels` until `stop` is set."""
    settings = {"group.id": group, "auto.offset.reset": "earliest", "enable.auto.commit": False}
    consumer = Consumer({"bootstrap.servers": bootstrap_servers, "client.id": "stock", **settings})
    consumer.subscribe(["stock"])
    try:
        while not stop.is_set():
            message = consumer.poll(0.05)
            if message is None or message.error():
                continue
            levels[message.key().decode()] = int(message.value())
            try:
                consumer.commit(message, asynchronous=False)
            except KafkaException as error:
                logging.warning("The commit failed, so the level will be delivered again: %s", error)
    finally:
        consumer.close()
