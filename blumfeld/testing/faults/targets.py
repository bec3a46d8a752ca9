"""The parts of a broker and a cluster that faults need."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from blumfeld.control.client import Control
    from blumfeld.launch.processes.broker import BrokerProcess


class Broker(Protocol):
    """One broker process, as `BrokerHandle` describes it."""

    id: int
    process: BrokerProcess
    is_paused: bool

    @property
    def pid(self) -> int: ...

    @property
    def is_running(self) -> bool: ...

    @property
    def control(self) -> Control: ...

    def restart(self) -> None: ...


class HasBrokers(Protocol):
    """A cluster, whose brokers are known only once it has started."""

    @property
    def brokers(self) -> Mapping[int, Broker]: ...


class LeaderClient(Protocol):
    """The methods of `Kafka` that find and move a partition's leader."""

    def leaders(self, topic: str) -> dict[int, int]: ...

    def isr(self, topic: str, partition: int = 0) -> list[int]: ...

    def replicas(self, topic: str, partition: int = 0) -> list[int]: ...

    def move_leader(self, topic: str, partition: int = 0, *, to: int) -> None: ...


class HasClient(HasBrokers, Protocol):
    """A cluster with its client."""

    @property
    def kafka(self) -> LeaderClient: ...
