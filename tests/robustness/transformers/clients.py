"""Wraps the transactional producers of the Python clients in one interface.

Every method raises on failure, after which `open` creates a new producer.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from typing import Any

from aiokafka import AIOKafkaProducer
from aiokafka import TopicPartition as AioPartition
from confluent_kafka import KafkaException, Producer, TopicPartition
from kafka import KafkaProducer
from kafka import TopicPartition as KafkaPythonPartition
from kafka.structs import OffsetAndMetadata

from tests.robustness.transformers.source import Source
from tests.robustness.workload import FAST_RECONNECT

TIMEOUT_MS = 5000
"""The transaction timeout."""


class TransactionalProducer(ABC):
    """The common interface of the transactional producers."""

    def __init__(self, servers: str) -> None:
        self._servers = servers

    @abstractmethod
    def open(self, transactional_id: str) -> None:
        """Create a new producer, which aborts any open transaction with this transactional ID."""

    @abstractmethod
    def write(self, topic: str, values: Iterable[tuple[int, bytes]]) -> None:
        """Begin a transaction, and write values into partitions."""

    @abstractmethod
    def write_offsets(self, source: Source, offsets: Mapping[int, int]) -> None: ...

    @abstractmethod
    def commit(self) -> None: ...

    @abstractmethod
    def abort(self) -> None: ...

    @abstractmethod
    def close(self) -> None:
        """Close the producer without ending its open transaction."""


def _retry(ask: Callable[..., Any], *arguments: Any) -> Any:
    """Call a librdkafka method until it succeeds or raises a non-retriable error."""
    while True:
        try:
            return ask(*arguments)
        except KafkaException as error:
            if not error.args[0].retriable():
                raise


class Confluent(TransactionalProducer):
    """The confluent-kafka (librdkafka) producer."""

    _producer: Producer | None = None

    def open(self, transactional_id: str) -> None:
        self._producer = Producer(
            {
                "bootstrap.servers": self._servers,
                "transactional.id": transactional_id,
                "transaction.timeout.ms": TIMEOUT_MS,
                "linger.ms": 0,
                "request.timeout.ms": 2000,
                "retry.backoff.ms": 30,
                "retry.backoff.max.ms": 200,
                **FAST_RECONNECT,
            }
        )
        _retry(self._producer.init_transactions, 10)

    def write(self, topic: str, values: Iterable[tuple[int, bytes]]) -> None:
        self._producer.begin_transaction()
        for partition, value in values:
            self._producer.produce(topic, value, partition=partition)

    def write_offsets(self, source: Source, offsets: Mapping[int, int]) -> None:
        places = [TopicPartition(source.topic, partition, offset) for partition, offset in offsets.items()]
        _retry(self._producer.send_offsets_to_transaction, places, source.consumer.consumer_group_metadata(), 10)

    def commit(self) -> None:
        _retry(self._producer.commit_transaction, 10)

    def abort(self) -> None:
        self._producer.flush(10)  # The migration guide recommends flushing before an abort.
        _retry(self._producer.abort_transaction, 10)

    def close(self) -> None:
        self._producer = None


class KafkaPython(TransactionalProducer):
    """The kafka-python producer.

    Version 3.0 drops a request whose coordinator refuses the connection and then waits for the response. After a failed
    send it aborts the transaction but reports a commit, unless the caller waits for each send.
    """

    _producer: Any = None

    def open(self, transactional_id: str) -> None:
        self._producer = KafkaProducer(
            bootstrap_servers=self._servers,
            transactional_id=transactional_id,
            transaction_timeout_ms=TIMEOUT_MS,
            max_block_ms=10_000,
            request_timeout_ms=3000,
            retry_backoff_ms=30,
            reconnect_backoff_ms=20,
            reconnect_backoff_max_ms=200,
            metadata_max_age_ms=2000,
        )
        self._producer.init_transactions()

    def write(self, topic: str, values: Iterable[tuple[int, bytes]]) -> None:
        self._producer.begin_transaction()
        for sent in [self._producer.send(topic, value, partition=partition) for partition, value in values]:
            sent.get(10)

    def write_offsets(self, source: Source, offsets: Mapping[int, int]) -> None:
        places = {KafkaPythonPartition(source.topic, at): OffsetAndMetadata(n, "", -1) for at, n in offsets.items()}
        self._producer.send_offsets_to_transaction(places, source.group)

    def commit(self) -> None:
        self._producer.commit_transaction()

    def abort(self) -> None:
        self._producer.abort_transaction()

    def close(self) -> None:
        if self._producer is not None:
            self._producer.close(timeout=0)


class Aio(TransactionalProducer):
    """The aiokafka producer. It commits despite a failed send unless the caller awaits each send."""

    _producer: Any = None

    def __init__(self, servers: str) -> None:
        super().__init__(servers)
        self._run = asyncio.Runner().run

    def open(self, transactional_id: str) -> None:
        async def start() -> Any:
            self._producer = AIOKafkaProducer(
                bootstrap_servers=self._servers,
                transactional_id=transactional_id,
                transaction_timeout_ms=TIMEOUT_MS,
                request_timeout_ms=3000,
                retry_backoff_ms=30,
                metadata_max_age_ms=2000,
            )
            await self._producer.start()

        self._run(start())

    def write(self, topic: str, values: Iterable[tuple[int, bytes]]) -> None:
        async def write() -> None:
            await self._producer.begin_transaction()
            for sent in [await self._producer.send(topic, value, partition=partition) for partition, value in values]:
                await sent

        self._run(write())

    def write_offsets(self, source: Source, offsets: Mapping[int, int]) -> None:
        places = {AioPartition(source.topic, partition): offset for partition, offset in offsets.items()}
        self._run(self._producer.send_offsets_to_transaction(places, source.group))

    def commit(self) -> None:
        self._run(self._producer.commit_transaction())

    def abort(self) -> None:
        self._run(self._producer.abort_transaction())

    def close(self) -> None:
        async def stop() -> None:
            with suppress(Exception):  # Errors of unsent records.
                await asyncio.wait_for(self._producer.stop(), 1)

        if self._producer is not None:
            self._run(stop())


CLIENTS: dict[str, type[TransactionalProducer]] = {
    "confluent-kafka": Confluent,
    "kafka-python": KafkaPython,
    "aiokafka": Aio,
}
