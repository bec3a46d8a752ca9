"""A payment service with retries and a dead letter topic."""

import json
import logging
import os
import signal
import threading
import time

from confluent_kafka import Consumer, KafkaException, Producer

GROUP = "payments"
MAX_ATTEMPTS = 3

logger = logging.getLogger(GROUP)


class ProviderUnavailableError(Exception):
    """The payment provider failed temporarily, so the charge can be retried."""


def parse_order(value):
    """Return the ID and the amount of an order. Raise ValueError if the order is invalid."""
    match json.loads(value or b"null"):
        case {"id": str(order_id), "cents": int(cents)} if cents > 0:
            return order_id, cents
    raise ValueError("an order needs an id and a positive number of cents")


def charge_with_retries(charge, order_id, cents, backoff_s):
    for retry in range(MAX_ATTEMPTS - 1):
        try:
            return charge(order_id, cents)
        except ProviderUnavailableError:
            time.sleep(backoff_s * 2**retry)
    return charge(order_id, cents)


def send(producer, topic, key, value, headers=None):
    """Produce a record and wait for its acknowledgement. Raise KafkaException if the delivery fails."""
    errors = []
    producer.produce(topic, value, key, headers=headers, on_delivery=lambda error, _: errors.append(error))
    producer.flush()
    if errors[0] is not None:
        raise KafkaException(errors[0])


def handle(record, producer, charge, backoff_s):
    """Produce either a receipt or a dead letter for one order."""
    try:
        order_id, cents = parse_order(record.value())
        charge_with_retries(charge, order_id, cents, backoff_s)
    except (ValueError, ProviderUnavailableError) as error:
        logger.warning("Order at %s-%d@%d failed: %s", record.topic(), record.partition(), record.offset(), error)
        headers = [
            *(record.headers() or []),
            ("dlq.topic", record.topic()),
            ("dlq.partition", str(record.partition())),
            ("dlq.offset", str(record.offset())),
            ("dlq.error", str(error)),
        ]
        send(producer, "orders.dlq", record.key(), record.value(), headers)
    else:
        send(producer, "receipts", record.key(), json.dumps({"order": order_id, "cents": cents}))


def run(bootstrap_servers, charge, stop, backoff_s=0.5):
    """Process orders until the event `stop` is set. `charge(order_id, cents)` calls the payment provider."""
    servers = {"bootstrap.servers": bootstrap_servers}
    producer = Producer({**servers, "enable.idempotence": True})
    consumer = Consumer({**servers, "group.id": GROUP, "auto.offset.reset": "earliest", "enable.auto.commit": False})
    consumer.subscribe(["orders"])
    try:
        while not stop.is_set():
            record = consumer.poll(0.1)
            if record is None:
                continue
            if record.error():
                raise KafkaException(record.error())
            handle(record, producer, charge, backoff_s)
            consumer.commit(record, asynchronous=False)
    finally:
        consumer.close()


def main():
    logging.basicConfig(level=logging.INFO)
    stop = threading.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: stop.set())

    def charge(order_id, cents):
        logger.info("Charged %d cents for order %s", cents, order_id)

    run(os.environ.get("KAFKA_BOOTSTRAP_SERVERS", "127.0.0.1:9092"), charge, stop)


if __name__ == "__main__":
    main()
