"""Start the image with Testcontainers for Python, in both modes, and produce and consume a record."""

import sys

from kafka import KafkaConsumer, KafkaProducer
from testcontainers.community.kafka import KafkaContainer


def round_trip(name: str, container: KafkaContainer) -> None:
    with container:
        servers = container.get_bootstrap_server()
        producer = KafkaProducer(bootstrap_servers=servers)
        producer.send("orders", name.encode()).get(timeout=60)
        producer.close()
        consumer = KafkaConsumer(
            "orders", bootstrap_servers=servers, group_id="g", auto_offset_reset="earliest", consumer_timeout_ms=60_000
        )
        value = next(consumer).value
        consumer.close()
    assert value == name.encode(), value
    print("ok", name)


if __name__ == "__main__":
    round_trip("default", KafkaContainer(sys.argv[1]))
    round_trip("kraft", KafkaContainer(sys.argv[1]).with_kraft())
