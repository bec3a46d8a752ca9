"""A billing service that consumes Avro orders and produces Avro invoices."""

import json
import logging
import os
import signal
import sys

from confluent_kafka import Consumer, KafkaException, Producer
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext, SerializationError

ORDER = {
    "type": "record",
    "name": "Order",
    "fields": [
        {"name": "id", "type": "string"},
        {"name": "quantity", "type": "int"},
        {"name": "unit_cents", "type": "long"},
    ],
}
INVOICE = {
    "type": "record",
    "name": "Invoice",
    "fields": [{"name": "order", "type": "string"}, {"name": "total_cents", "type": "long"}],
}

log = logging.getLogger("billing")


class Billing:
    """The service. It creates its consumer, producer and serializer once, and uses them until it stops."""

    def __init__(self, bootstrap_servers, registry_url):
        self.registry = SchemaRegistryClient({"url": registry_url})
        self.deserialize = AvroDeserializer(self.registry)
        self.serialize = AvroSerializer(self.registry, json.dumps(INVOICE))
        self.producer = Producer({"bootstrap.servers": bootstrap_servers, "enable.idempotence": True})
        self.consumer = Consumer(
            {
                "bootstrap.servers": bootstrap_servers,
                "group.id": "billing",
                "auto.offset.reset": "earliest",
                "enable.auto.commit": False,
            }
        )

    def run(self):
        """Process orders until the process is stopped."""
        self.consumer.subscribe(["orders"])
        try:
            while True:
                message = self.consumer.poll(0.1)
                if message is None:
                    continue
                if message.error():  # for example, the topic does not exist yet
                    log.warning("Cannot consume: %s", message.error())
                    continue
                self.bill(message)
                try:
                    self.consumer.commit(message, asynchronous=False)
                except KafkaException as error:  # the group has rebalanced, so the order is delivered again
                    log.warning("Cannot commit: %s", error)
        finally:
            self.consumer.close()

    def bill(self, message):
        """Produce the invoice of one order, or copy an invalid order to the dead letter topic."""
        try:
            order = self.deserialize(message.value(), SerializationContext("orders", MessageField.VALUE))
        except SerializationError:
            order = None
        if order is None:
            self.send("orders.dlq", message.value(), message.key())
            return
        invoice = {"order": order["id"], "total_cents": order["quantity"] * order["unit_cents"]}
        self.send(
            "invoices", self.serialize(invoice, SerializationContext("invoices", MessageField.VALUE)), order["id"]
        )

    def send(self, topic, value, key):
        """Produce one record and wait until the broker has acknowledged it."""
        errors = []
        self.producer.produce(topic, value, key, on_delivery=lambda error, _: errors.append(error))
        self.producer.flush()
        if errors[0]:
            raise KafkaException(errors[0])


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())  # so that the consumer leaves its group
    Billing(
        os.environ.get("KAFKA_BOOTSTRAP_SERVERS", "localhost:9092"),
        os.environ.get("SCHEMA_REGISTRY_URL", "http://localhost:8081"),
    ).run()
