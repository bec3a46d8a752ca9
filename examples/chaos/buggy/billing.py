"""Invoice sales. Bug: the offset is committed outside the transaction, so a rebalance invoices a sale twice."""

import logging

from confluent_kafka import Consumer, KafkaException, Producer


def run(bootstrap_servers, group, stop):
    """Write an invoice for each record of the `sales` topic until `stop` is set."""
    client = {"bootstrap.servers": bootstrap_servers, "client.id": "billing"}
    producer = Producer({**client, "transactional.id": f"billing-{group}"})
    producer.init_transactions()
    consumer = Consumer({**client, "group.id": group, "auto.offset.reset": "earliest", "enable.auto.commit": False})
    consumer.subscribe(["sales"])
    try:
        while not stop.is_set():
            message = consumer.poll(0.05)
            if message is None or message.error():
                continue
            producer.begin_transaction()
            producer.produce("invoices", b"invoice for " + message.value())
            producer.commit_transaction()
            try:
                consumer.commit(message, asynchronous=False)
            except KafkaException as error:
                logging.warning("The commit failed, so the sale will be delivered again: %s", error)
    finally:
        consumer.close()
