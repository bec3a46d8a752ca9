"""Publish orders. Bug: the producer retries without idempotence, so a lost response duplicates an order."""

from confluent_kafka import Producer


def place_orders(bootstrap_servers, orders):
    """Write each order to the `orders` topic."""
    producer = Producer({"bootstrap.servers": bootstrap_servers, "enable.idempotence": False})
    for order in orders:
        producer.produce("orders", order)
    if producer.flush(60):
        raise TimeoutError("some orders were not delivered within 60 s")
