"""A consume-transform-produce loop with exactly-once semantics."""

import json
import os
import signal
import threading
from contextlib import closing

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

GROUP = "invoicing"


def to_invoice(value):
    order = json.loads(value)
    return json.dumps({"order": order["id"], "total_cents": order["quantity"] * order["unit_cents"]})


class Processor:
    """Turns orders into invoices. After an exception, close the processor and create a new one."""

    def __init__(self, bootstrap_servers, transactional_id="invoicing-1"):
        servers = {"bootstrap.servers": bootstrap_servers}
        self.producer = Producer({**servers, "transactional.id": transactional_id})
        # This fences an earlier process with the same ID and aborts its open transaction.
        self.producer.init_transactions()
        self.consumer = Consumer(
            {
                **servers,
                "group.id": GROUP,
                # With static membership, a restarted process does not wait for the old session to time out.
                "group.instance.id": transactional_id,
                "auto.offset.reset": "earliest",
                "enable.auto.commit": False,
                "isolation.level": "read_committed",
            }
        )
        self.consumer.subscribe(["orders"])

    def write_invoice(self):
        """Write the invoice for the next order in a new transaction, and leave the transaction open.

        Returns the order's record, or None if no order arrived.
        """
        order = self.consumer.poll(0.1)
        if order is None:
            return None
        if order.error():
            raise KafkaException(order.error())
        self.producer.begin_transaction()
        self.producer.produce("invoices", to_invoice(order.value()), order.key())
        self.producer.flush()
        return order

    def commit(self, order):
        """Commit the invoice and the offset of its order atomically."""
        next_offset = TopicPartition(order.topic(), order.partition(), order.offset() + 1)
        self.producer.send_offsets_to_transaction([next_offset], self.consumer.consumer_group_metadata())
        self.producer.commit_transaction()

    def close(self):
        self.consumer.close()


def main():
    stop = threading.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: stop.set())
    servers = os.environ.get("KAFKA_BOOTSTRAP_SERVERS", "127.0.0.1:9092")
    with closing(Processor(servers, os.environ.get("TRANSACTIONAL_ID", "invoicing-1"))) as processor:
        while not stop.is_set():
            if (order := processor.write_invoice()) is not None:
                processor.commit(order)


if __name__ == "__main__":
    main()
