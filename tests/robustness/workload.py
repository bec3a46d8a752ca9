"""Generates steady load with real producers and consumer groups, and records every acknowledgement.

Each client has a thread. A producer sends at a fixed rate while it has fewer than `BACKLOG` records in flight, so the
load resumes after an outage. Values are `name:partition:number:padding`.
"""

from __future__ import annotations

import logging
import os
import random
import threading
import time
from typing import Any, Protocol

from confluent_kafka import Consumer, KafkaException, Producer
from kafka import KafkaConsumer as PythonConsumer
from kafka import KafkaProducer as PythonProducer
from kafka import TopicPartition
from kafka.errors import KafkaError

from tests.robustness.history import Ack, GroupHistory, History, ProducerHistory

BACKLOG = 4000
SEND_INTERVAL_S = 0.25
"""The interval between sends. CPU cost depends on the number of requests, not records."""
PIPELINING_PROBABILITY = 0.2
"""The probability of sending while records are in flight. librdkafka's idempotent producer busy-polls in that state.
"""
PADDING = b"." * 60
DELIVERY_TIMEOUT_MS = 600_000
"""The delivery timeout, long enough that no record expires during a run."""
FAST_RECONNECT = {
    "reconnect.backoff.ms": 20,
    "reconnect.backoff.max.ms": 200,
    "socket.timeout.ms": 2500,
    "topic.metadata.refresh.interval.ms": 2000,
    "log_level": 0,
}


LOGGER = logging.getLogger("rdkafka")
DEBUG = {"debug": os.environ["ROBUSTNESS_DEBUG"], "log_level": 7} if "ROBUSTNESS_DEBUG" in os.environ else {}
"""Debug settings for librdkafka's consumers, for example from `ROBUSTNESS_DEBUG=cgrp,fetch,topic,metadata`."""


def value_of(name: str, partition: int, number: int) -> bytes:
    return b"%s:%d:%d:%s" % (name.encode(), partition, number, PADDING)


def parse(value: bytes) -> tuple[str, int, int]:
    """Return the producer name, partition and sequence number in a value."""
    name, partition, number, _ = value.split(b":", 3)
    return name.decode(), int(partition), int(number)


class Load(Protocol):
    """A client that generates load in the background."""

    def start(self) -> None: ...

    def finish(self) -> None:
        """Stop the client. A producer waits for in-flight records, and a consumer leaves its group."""
        ...


class _Sender:
    """The base class of the producers, which paces the sends."""

    def __init__(
        self,
        history: History,
        name: str,
        topic: str,
        partitions: int,
        rate: float,
        *,
        exact: bool,
        haste: float = PIPELINING_PROBABILITY,
    ) -> None:
        self.producing = ProducerHistory(name, topic, exact)
        history.producers.append(self.producing)
        self._partitions = partitions
        self._rate = rate
        self._haste = haste
        self._ending = threading.Event()
        self._in_flight = 0
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)

    def start(self) -> None:
        self._thread.start()

    def finish(self) -> None:
        self._ending.set()
        self._thread.join(120)
        if self._thread.is_alive():
            self.producing.failures.append("the producer did not stop within 120 s")

    def _run(self) -> None:
        total, began, rng = 0, time.monotonic(), random.Random(self.producing.name)
        while not self._ending.is_set():
            due = int((time.monotonic() - began) * self._rate)
            waits = self._in_flight and rng.random() >= self._haste
            count = 0 if waits else min(due - total, BACKLOG - self._in_flight)
            for n in range(total, total + max(count, 0)):
                partition = n % self._partitions
                number = self.producing.sent[partition]
                self.producing.sent[partition] += 1
                self._in_flight += 1
                self.send(partition, value_of(self.producing.name, partition, number))
            if count <= 0:
                began = time.monotonic() - total / self._rate  # Do not catch up after an outage.
            total += max(count, 0)
            self.turn()
        self.flush()

    def acknowledged(self, partition: int, offset: int, value: bytes) -> None:
        self._in_flight -= 1
        self.producing.acks.append(Ack((self.producing.topic, partition, offset), value, time.monotonic()))

    def failed(self, error: object) -> None:
        self._in_flight -= 1
        self.producing.failures.append(str(error))

    def send(self, partition: int, value: bytes) -> None:
        raise AssertionError

    def turn(self) -> None:
        time.sleep(SEND_INTERVAL_S)

    def flush(self) -> None:
        raise AssertionError


class ConfluentProducer(_Sender):
    """A librdkafka producer. `more` overrides its configuration."""

    def __init__(
        self,
        history: History,
        servers: str,
        *args: Any,
        exact: bool,
        haste: float = PIPELINING_PROBABILITY,
        **more: Any,
    ) -> None:
        super().__init__(history, *args, exact=exact, haste=haste)
        acks = {"enable.idempotence": True, "acks": "all"} if exact else {"acks": 1}
        self._producer = Producer(
            {
                "bootstrap.servers": servers,
                "linger.ms": 3,
                "message.timeout.ms": DELIVERY_TIMEOUT_MS,
                "request.timeout.ms": 2000,
                "retry.backoff.ms": 30,
                "retry.backoff.max.ms": 200,
                **FAST_RECONNECT,
                **acks,
                **more,
            }
        )

    def send(self, partition: int, value: bytes) -> None:
        self._producer.produce(self.producing.topic, value, partition=partition, on_delivery=self._delivered)

    def _delivered(self, error: Any, message: Any) -> None:
        if error is None:
            offset = message.offset()  # None if the broker detected a duplicate retry.
            self.acknowledged(message.partition(), -1 if offset is None else offset, message.value())
        else:
            self.failed(error)

    def turn(self) -> None:
        super().turn()
        self._producer.poll(0)

    def flush(self) -> None:
        left = self._producer.flush(90)
        if left:
            self.producing.failures.append(f"{left} records were not acknowledged within 90 s")


def _ignore_older_leaders(cluster: Any) -> None:
    """Make kafka-python ignore metadata with an older leader epoch, as Java's client does (KIP-320).

    Otherwise its producer can return to a replaced leader, which lacks the last batch and rejects the next sequence.
    """
    update = cluster.update_metadata

    def update_unless_older(response: Any) -> Any:
        for topic in response.topics:
            for partition in topic.partitions:
                key = TopicPartition(topic.name, partition.partition_index)
                known_epoch = cluster.leader_epoch_for_partition(key)
                if known_epoch is not None and partition.leader_epoch < known_epoch:
                    partition.leader_id, partition.leader_epoch = cluster.leader_for_partition(key), known_epoch
        return update(response)

    cluster.update_metadata = update_unless_older


class KafkaPythonProducer(_Sender):
    """A kafka-python producer."""

    def __init__(self, history: History, servers: str, *args: Any, exact: bool) -> None:
        super().__init__(history, *args, exact=exact)
        self._lock = threading.Lock()
        self._producer: Any = PythonProducer(
            bootstrap_servers=servers,
            acks="all" if exact else 1,
            enable_idempotence=exact,
            linger_ms=3,
            request_timeout_ms=3000,
            delivery_timeout_ms=DELIVERY_TIMEOUT_MS,
            max_block_ms=DELIVERY_TIMEOUT_MS,
            retry_backoff_ms=30,
            reconnect_backoff_ms=20,
            reconnect_backoff_max_ms=200,
            metadata_max_age_ms=2000,
        )
        _ignore_older_leaders(self._producer._metadata)

    def send(self, partition: int, value: bytes) -> None:
        sending = self._producer.send(self.producing.topic, value, partition=partition)
        sending.add_callback(lambda placed: self._on_ack(placed.partition, placed.offset, value))
        sending.add_errback(self._on_error)

    def _on_ack(self, partition: int, offset: int, value: bytes) -> None:
        with self._lock:
            self.acknowledged(partition, offset, value)

    def _on_error(self, error: object) -> None:
        with self._lock:
            self.failed(repr(error))

    def flush(self) -> None:
        try:
            self._producer.flush(90)
        except KafkaError as error:
            self.producing.failures.append(f"flush: {error!r}")
        self._producer.close(5)


class ConfluentMember:
    """A librdkafka group member that commits its offsets. `more` overrides its configuration."""

    def __init__(
        self, servers: str, consuming: GroupHistory, topics: list[str], isolation: str = "read_uncommitted", **more: Any
    ) -> None:
        self._consuming = consuming
        self._ending = threading.Event()
        self._consumer = Consumer(
            {
                "bootstrap.servers": servers,
                "group.id": consuming.name,
                "enable.auto.commit": False,
                "auto.offset.reset": "earliest",
                "isolation.level": isolation,
                "session.timeout.ms": 6000,
                "heartbeat.interval.ms": 500,
                "fetch.queue.backoff.ms": 10,
                **FAST_RECONNECT,
                **DEBUG,
                **more,
            },
            logger=LOGGER,
        )
        self._consumer.subscribe(topics)
        self._thread = threading.Thread(target=self._run, name=consuming.name, daemon=True)

    def start(self) -> None:
        self._thread.start()

    def _run(self) -> None:
        saw = self._consuming.saw
        while not self._ending.is_set():
            messages = self._consumer.consume(2000, timeout=0.2)
            for message in messages:
                if message.error() is None:
                    saw(message.topic(), message.partition(), message.offset(), message.value())
            if messages:
                try:
                    self._consumer.commit(asynchronous=True)
                except KafkaException:
                    continue  # The coordinator is unavailable; the next commit covers these offsets.
        self._consumer.close()

    def finish(self) -> None:
        self._ending.set()
        self._thread.join(60)


class KafkaPythonMember:
    """A kafka-python group member that commits its offsets."""

    def __init__(
        self, servers: str, consuming: GroupHistory, topics: list[str], isolation: str = "read_uncommitted"
    ) -> None:
        self._consuming = consuming
        self._ending = threading.Event()
        self._consumer: Any = PythonConsumer(
            *topics,
            bootstrap_servers=servers,
            group_id=consuming.name,
            enable_auto_commit=True,
            auto_commit_interval_ms=500,
            auto_offset_reset="earliest",
            isolation_level=isolation,
            session_timeout_ms=6000,
            heartbeat_interval_ms=500,
            request_timeout_ms=7000,
            reconnect_backoff_ms=20,
            reconnect_backoff_max_ms=200,
            retry_backoff_ms=30,
            metadata_max_age_ms=2000,
            max_poll_records=2000,
        )
        self._thread = threading.Thread(target=self._run, name=consuming.name, daemon=True)

    def start(self) -> None:
        self._thread.start()

    def _run(self) -> None:
        saw = self._consuming.saw
        while not self._ending.is_set():
            try:
                fetched = self._consumer.poll(200)
            except KafkaError as error:
                if not error.retriable:
                    self._consuming.contradictions.append(f"{self._consuming.name}: {error!r}")
                    return
                continue
            for place, records in fetched.items():
                for record in records:
                    saw(place.topic, place.partition, record.offset, record.value)
        self._consumer.close()

    def finish(self) -> None:
        self._ending.set()
        self._thread.join(60)
