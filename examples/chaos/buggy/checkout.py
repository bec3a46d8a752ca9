"""Publish orders. Bug: the producer retries without idempotence, so a lost response duplicates an order."""

from confluent_kafka import KafkaException, Producer


def place_orders(bootstrap_servers, orders):
    """Write each order to the `orders` topic."""
    settings = {"client.id": "checkout", "enable.idempotence": False}
    producer = Producer({"bootstrap.servers": bootstrap_servers, **settings})
    results = []
    for order in orders:
        producer.produce("orders", order, on_delivery=lambda error, _: results.append(error))
    producer.flush()
    for error in filter(None, results):
        raise KafkaException(error)
