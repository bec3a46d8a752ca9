"""Runs a consumer group for console tests."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from threading import Event, Thread
from typing import Any

from confluent_kafka import Consumer


@contextmanager
def reading(servers: str, group: str, topic: str, **settings: Any) -> Iterator[None]:
    """Run a librdkafka consumer that polls but never commits."""
    how = {"bootstrap.servers": servers, "group.id": group, "client.id": "ada", "auto.offset.reset": "earliest"}
    consumer, stopping = Consumer({**how, "enable.auto.commit": False, **settings}), Event()
    consumer.subscribe([topic])

    def poll() -> None:
        while not stopping.is_set():
            consumer.poll(0.05)

    thread = Thread(target=poll)
    thread.start()
    try:
        yield
    finally:
        stopping.set()
        thread.join()
        consumer.close()
