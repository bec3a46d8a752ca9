"""The headers of dead letters, as their writers encode them. The first three are the topic, partition and offset."""

from __future__ import annotations

import struct


def share_group(topic, partition, offset):
    """Follow Kafka's `ShareGroupDLQStateManager`, in which the delivery count and the message are optional."""
    values = {"topic": topic, "partition": partition, "offset": offset, "group": "workers"}
    return [(f"__dlq.errors.{name}", str(value).encode()) for name, value in values.items()]


def connect(topic, partition, offset):
    """Follow Kafka Connect's `DeadLetterQueueReporter`."""
    values = {"topic": topic, "partition": partition, "offset": offset, "stage": "VALUE_CONVERTER"}
    return [(f"__connect.errors.{name}", str(value).encode()) for name, value in values.items()]


def spring(topic, partition, offset, prefix="kafka_dlt-"):
    """Follow Spring Kafka's `DeadLetterRecordManager`."""
    return [
        (f"{prefix}original-topic", topic.encode()),
        (f"{prefix}original-partition", struct.pack(">i", partition)),
        (f"{prefix}original-offset", struct.pack(">q", offset)),
        (f"{prefix}exception-message", b"Listener failed"),
        ("kafka_dlt-original-consumer-group", b"billing"),
    ]


def spring_retry(topic, partition, offset):
    """Follow Spring Kafka's `DeadLetterPublishingRecovererFactory`, which `@RetryableTopic` uses."""
    return [*spring(topic, partition, offset, "kafka_"), ("retry_topic-attempts", struct.pack(">i", 4))]


def streams(topic, partition, offset):
    """Follow Kafka Streams' `ExceptionHandlerUtils`, which writes null for an exception without a message."""
    values = {"topic": topic, "partition": partition, "offset": offset}
    position = [(f"__streams.errors.{name}", str(value).encode()) for name, value in values.items()]
    return [*position, ("__streams.errors.message", None)]


def spring_cloud_stream(topic, partition, offset):
    """Follow Spring Cloud Stream's `KafkaMessageChannelBinder`."""
    return [*spring(topic, partition, offset, "x-")[:4], ("x-original-timestamp-type", b"CreateTime")]


def application(topic, partition, offset):
    """Follow the guide to dead letters."""
    values = {"topic": topic, "partition": partition, "offset": offset, "error": "timeout"}
    return [(f"dlq.{name}", str(value).encode()) for name, value in values.items()]


WRITERS = (share_group, connect, streams, spring, spring_retry, spring_cloud_stream, application)
