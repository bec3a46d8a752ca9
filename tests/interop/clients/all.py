"""Lists the third-party clients that the tests run with."""

from __future__ import annotations

from tests.interop.clients.aio import Aio
from tests.interop.clients.confluent import Confluent, ConfluentConsumerProtocol
from tests.interop.clients.interface import Client
from tests.interop.clients.kafka_python import KafkaPython

CLIENTS: tuple[type[Client], ...] = (KafkaPython, Confluent, Aio)
GROUP_CLIENTS: tuple[type[Client], ...] = (*CLIENTS, ConfluentConsumerProtocol)
"""`CLIENTS` plus confluent-kafka with the consumer group protocol (KIP-848)."""
