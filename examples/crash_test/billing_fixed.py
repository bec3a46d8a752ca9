"""Write an invoice for each order, at least once. A record that is not an order goes to a dead letter topic."""

import json
import os
import uuid

from confluent_kafka import Consumer, KafkaException, Producer

servers = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}
consumer = Consumer({**servers, "group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False})
producer = Producer(servers)


def check_delivery(error, _):
    if error:
        raise KafkaException(error)  # the process exits without a commit, and is restarted


consumer.subscribe(["orders"])
while True:
    message = consumer.poll(0.1)
    if message is None or message.error():
        continue
    try:
        order = json.loads(message.value())
        invoice = {"id": str(uuid.uuid4()), "order": order["id"], "total": order["total"]}
        topic, value = "invoices", json.dumps(invoice)
    except (KeyError, TypeError, ValueError):
        topic, value = "orders.dead", message.value()
    producer.produce(topic, value, message.key(), on_delivery=check_delivery)
    producer.flush()
    consumer.commit(message, asynchronous=False)
