"""The methods of a `Cluster` that its isolation calls, which a subclass may have replaced."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from blumfeld.testing.kafka import Kafka


class SharedCluster(Protocol):
    """A cluster that tests share."""

    @property
    def kafka(self) -> Kafka: ...

    @property
    def bootstrap_servers(self) -> str: ...

    def start(self) -> object: ...

    def snapshot(self, name: str) -> str: ...

    def clear_requests(self) -> None: ...
