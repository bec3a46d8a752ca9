"""Announce new users. Bug: retries are off to avoid duplicates, and nothing checks that a record was delivered."""

from confluent_kafka import Producer

TOPICS = ("accounts", "welcome-emails", "crm-contacts")


def announce(bootstrap_servers, user):
    """Write the user to the topic of each service that needs it."""
    settings = {"client.id": "signup", "retries": 0}
    producer = Producer({"bootstrap.servers": bootstrap_servers, **settings})
    for topic in TOPICS:
        producer.produce(topic, user)
    producer.flush()
