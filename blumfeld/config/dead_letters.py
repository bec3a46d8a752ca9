"""The configs of share groups' dead letter queues (KIP-1191), as brokers and `blumfeld doctor` read them."""

from __future__ import annotations

from typing import Final

from blumfeld.config.topics import topic_name_error

COPY_RECORDS: Final = "errors.deadletterqueue.copy.record.enable"
TOPIC_ENABLE: Final = "errors.deadletterqueue.group.enable"
AUTO_CREATE: Final = "errors.deadletterqueue.auto.create.topics.enable"
PREFIX: Final = "errors.deadletterqueue.topic.name.prefix"


def queue_name_error(name: str, prefix: str) -> str | None:
    """Return the reason why `name` cannot be the topic of a dead letter queue, or None if it can."""
    if reason := "names that start with __ are reserved" if name.startswith("__") else topic_name_error(name):
        return f"the queue's name is invalid: {reason}"
    return None if name.startswith(prefix) else f"topic {name} does not start with {prefix!r}, the value of {PREFIX}"
