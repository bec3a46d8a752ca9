"""Track stock levels. Bug: a commit that fails because of a rebalance stops the service."""

from confluent_kafka import Consumer


def run(bootstrap_servers, group, levels, stop):
    """Store the latest level of each product in the dictionary `levels` until `stop` is set."""
    settings = {"group.id": group, "auto.offset.reset": "earliest", "enable.auto.commit": False}
    consumer = Consumer({"bootstrap.servers": bootstrap_servers, "client.id": "stock", **settings})
    consumer.subscribe(["stock"])
    try:
        while not stop.is_set():
            message = consumer.poll(0.05)
            if message is None or message.error():
                continue
            levels[message.key().decode()] = int(message.value())
            consumer.commit(message, asynchronous=False)
    finally:
        consumer.close()
