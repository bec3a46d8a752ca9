"""Announce new users. The producer retries with idempotence, and a failed delivery raises an exception."""

from confluent_kafka import KafkaException, Producer

TOPICS = ("accounts", "welcome-emails", "crm-contacts")


def announce(bootstrap_servers, user):
    """Write the user to the topic of each service that needs it."""
    settings = {"client.id": "signup", "enable.idempotence": True}
    producer = Producer({"bootstrap.servers": bootstrap_servers, **settings})
    results = []
    for topic in TOPICS:
        producer.produce(topic, user, on_delivery=lambda error, _: results.append(error))
    producer.flush()
    for error in filter(None, results):
        raise KafkaException(error)
