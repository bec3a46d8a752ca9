"""Write an invoice for each order. The service passes ordinary tests, and has two bugs."""

import json
import logging
import os
import uuid

from confluent_kafka import Consumer, Producer

logging.basicConfig(level=logging.INFO, format="%(message)s")
servers = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}
consumer = Consumer({**servers, "group.id": "billing", "auto.offset.reset": "earliest"})
producer = Producer(servers)

consumer.subscribe(["orders"])
while True:
    message = consumer.poll(0.1)
    if message is None or message.error():
        continue
    order = json.loads(message.value())
    invoice = {"id": str(uuid.uuid4()), "order": order["id"], "total": order["total"]}
    producer.produce("invoices", json.dumps(invoice), message.key())
    producer.poll(0)
    logging.info("billed %s", order["id"])
