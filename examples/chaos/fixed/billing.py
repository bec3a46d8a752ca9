"""Invoice sales. The invoice and the sale's offset are in one transaction, so both are committed or neither is."""

import logging

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition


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
            try:
                done = TopicPartition(message.topic(), message.partition(), message.offset() + 1)
                producer.send_offsets_to_transaction([done], consumer.consumer_group_metadata())
                producer.commit_transaction()
            except KafkaException as error:
                if not error.args[0].txn_requires_abort():
                    raise
                logging.warning("The transaction failed, so the sale will be read again: %s", error)
                producer.abort_transaction()
                consumer.seek(TopicPartition(message.topic(), message.partition(), message.offset()))
    finally:
        consumer.close()
