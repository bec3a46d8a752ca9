"""Run real broker processes in tests, with or without pytest.

    import blumfeld

    with blumfeld.testing.Cluster(brokers=3) as cluster:
        topic = cluster.kafka.topic("orders", partitions=3)
        cluster.kafka.produce(topic, "a value", key="a key")
        cluster.brokers[2].kill()

The brokers are separate processes, so the API works from any thread and under any event loop.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from blumfeld.client.admin.transactions import Transaction as Transaction
    from blumfeld.client.consumer.consumer import Consumed as Consumed
    from blumfeld.client.errors import ClientError as ClientError
    from blumfeld.client.errors import NoBroker as NoBroker
    from blumfeld.client.errors import RequestFailed as RequestFailed
    from blumfeld.control.client import ControlError as ControlError
    from blumfeld.control.client import ControlRefused as ControlRefused
    from blumfeld.launch.processes.broker import StartFailed as StartFailed
    from blumfeld.protocol.errors import ErrorCode as ErrorCode
    from blumfeld.schemas.registry_client import RegistryError as RegistryError
    from blumfeld.testing.assertions import AssertionWarning as AssertionWarning
    from blumfeld.testing.clients import Clients as Clients
    from blumfeld.testing.cluster import BrokerHandle as BrokerHandle
    from blumfeld.testing.cluster import Cluster as Cluster
    from blumfeld.testing.helpers.arguments import Message as Message
    from blumfeld.testing.helpers.names import unique_name as unique_name
    from blumfeld.testing.kafka import Kafka as Kafka
    from blumfeld.testing.registry import DecodedRecord as DecodedRecord
    from blumfeld.testing.registry import SchemaRegistry as SchemaRegistry
    from blumfeld.testing.services.failure import ServiceFailed as ServiceFailed
    from blumfeld.testing.services.service import RunningService as RunningService
    from blumfeld.testing.transactions import OpenTransaction as OpenTransaction

_MODULES = {
    "AssertionWarning": "blumfeld.testing.assertions",
    "BrokerHandle": "blumfeld.testing.cluster",
    "ClientError": "blumfeld.client.errors",
    "Clients": "blumfeld.testing.clients",
    "Cluster": "blumfeld.testing.cluster",
    "Consumed": "blumfeld.client.consumer.consumer",
    "ControlError": "blumfeld.control.client",
    "ControlRefused": "blumfeld.control.client",
    "DecodedRecord": "blumfeld.testing.registry",
    "ErrorCode": "blumfeld.protocol.errors",
    "Kafka": "blumfeld.testing.kafka",
    "Message": "blumfeld.testing.helpers.arguments",
    "NoBroker": "blumfeld.client.errors",
    "OpenTransaction": "blumfeld.testing.transactions",
    "RegistryError": "blumfeld.schemas.registry_client",
    "RequestFailed": "blumfeld.client.errors",
    "RunningService": "blumfeld.testing.services.service",
    "SchemaRegistry": "blumfeld.testing.registry",
    "ServiceFailed": "blumfeld.testing.services.failure",
    "StartFailed": "blumfeld.launch.processes.broker",
    "Transaction": "blumfeld.client.admin.transactions",
    "unique_name": "blumfeld.testing.helpers.names",
}

__all__ = [
    "AssertionWarning",
    "BrokerHandle",
    "ClientError",
    "Clients",
    "Cluster",
    "Consumed",
    "ControlError",
    "ControlRefused",
    "DecodedRecord",
    "ErrorCode",
    "Kafka",
    "Message",
    "NoBroker",
    "OpenTransaction",
    "RegistryError",
    "RequestFailed",
    "RunningService",
    "SchemaRegistry",
    "ServiceFailed",
    "StartFailed",
    "Transaction",
    "unique_name",
]


def __getattr__(name: str) -> Any:
    """Import a public name on first use, because the pytest plugin loads this package in every test run."""
    if name in _MODULES:
        import importlib

        return getattr(importlib.import_module(_MODULES[name]), name)
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


def __dir__() -> list[str]:
    return [*globals(), *_MODULES]
