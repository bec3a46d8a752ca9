"""Add up payments. The ID of a payment identifies it when it is delivered again after a rebalance."""

import json
import logging

from confluent_kafka import Consumer, KafkaException


def run(bootstrap_servers, group, entries, stop):
    """Append each payment to the list `entries` until `stop` is set."""
    settings = {"group.id": group, "auto.offset.reset": "earliest", "enable.auto.commit": False}
    consumer = Consumer({"bootstrap.servers": bootstrap_servers, "client.id": "ledger", **settings})
    consumer.subscribe(["payments"])
    try:
        while not stop.is_set():
            message = consumer.poll(0.05)
            if message is None or message.error():
                continue
            payment = json.loads(message.value())
            if all(entry["id"] != payment["id"] for entry in entries):  # in a database, a unique key
                entries.append(payment)
            try:
                consumer.commit(message, asynchronous=False)
            except KafkaException as error:
                logging.warning("The commit failed, so the payment will be delivered again: %s", error)
    finally:
        consumer.close()
