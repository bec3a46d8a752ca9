"""Publish orders. The producer is idempotent, so the broker discards a retry of a record that it already has."""

from confluent_kafka import KafkaException, Producer


def place_orders(bootstrap_servers, orders):
    """Write each order to the `orders` topic."""
    settings = {"client.id": "checkout", "enable.idempotence": True}
    producer = Producer({"bootstrap.servers": bootstrap_servers, **settings})
    results = []
    for order in orders:
        producer.produce("orders", order, on_delivery=lambda error, _: results.append(error))
    producer.flush()
    for error in filter(None, results):
        raise KafkaException(error)
