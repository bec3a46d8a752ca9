"""Publish orders. The producer is idempotent, so the broker discards a retry of a record that it already has."""

from confluent_kafka import Producer


def place_orders(bootstrap_servers, orders):
    """Write each order to the `orders` topic."""
    producer = Producer({"bootstrap.servers": bootstrap_servers, "enable.idempotence": True})
    for order in orders:
        producer.produce("orders", order)
    if producer.flush(60):
        raise TimeoutError("some orders were not delivered within 60 s")
