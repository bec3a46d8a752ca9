"""The `World` that a simulated test receives: a running cluster, services under test and fault injection."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar

from blumfeld.client.cluster import ClusterClient
from blumfeld.client.consumer.consumer import EARLIEST, LATEST, Consumed, Consumer
from blumfeld.client.producing import Producer
from blumfeld.testing.helpers import arguments, dropped
from blumfeld.testing.helpers.enums import accepts_enums, without_enums
from blumfeld.testing.simulation.cluster import SimulatedNode
from blumfeld.testing.simulation.injector import Injector
from blumfeld.testing.simulation.service import Service

if TYPE_CHECKING:
    from blumfeld.testing.helpers.arguments import Configs, Data, Value
    from blumfeld.testing.simulation.cluster import SimulatedCluster
    from blumfeld.testing.simulation.universe import Universe

T = TypeVar("T")

CLIENT_TIMEOUT_S = 120.0
"""How long the test's own requests are retried while brokers are unavailable."""
FAULT_KINDS = ("kill", "cut_power", "pause")


class World:
    """The `world` argument of a `@simulated` test.

    Attributes:
        bootstrap_servers: The comma-separated addresses of the brokers.
        brokers: The `SimulatedNode` of each broker by node ID, starting at 1.
        services: The services started with `start`, by name.
        universe: The underlying simulation, with its hosts, network, clocks and disks.
    """

    def __init__(self, universe: Universe, cluster: SimulatedCluster) -> None:
        self.universe = universe
        self.brokers = cluster.nodes
        self.bootstrap_servers = cluster.bootstrap_servers
        self.services: dict[str, Service] = {}
        self._env = universe.host("world").env()
        self._client = ClusterClient(self._env, self.bootstrap_servers, timeout_s=CLIENT_TIMEOUT_S)
        self._producer = Producer(self._client)
        self._failed: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._fault_tasks: list[asyncio.Task[None]] = []
        self._injectors: list[Injector] = []

    async def watch(self, test: Coroutine[Any, Any, T]) -> T:
        """Run a test coroutine and return its result. `@simulated` calls this.

        If a service fails and is not restarted, the test is cancelled and the service's exception is raised.

        Raises:
            AssertionError: If a broker hit a fatal error during the test.
        """
        task = asyncio.ensure_future(test)
        await asyncio.wait((task, self._failed), return_when=asyncio.FIRST_COMPLETED)
        if self._failed.done():
            task.cancel()
            self._failed.result()
        result = task.result()
        faults = [f"{node.host.name}: {fault}" for node in self.brokers.values() for fault in node.faults]
        assert not faults, f"brokers hit fatal errors: {faults}"
        self.universe._notes += [note for injector in self._injectors if (note := injector.note())]
        return result

    # --- Services ---

    def start(
        self,
        name: str,
        main: Callable[..., Coroutine[Any, Any, object]],
        *arguments: Any,
        restart_after_s: float | None = None,
        **more: Any,
    ) -> Service:
        """Start a service as a process on a new simulated host.

        Args:
            name: The name of the service and of its host.
            main: The service's coroutine function.
            *arguments: The positional arguments for `main`.
            restart_after_s: The delay before restarting the service after it fails or is killed. By default it is not
                restarted, and an exception in it fails the test.
            **more: The keyword arguments for `main`.

        Returns:
            The service, which the test can stop, kill and start again.

        Raises:
            ValueError: If a host with this name already exists.
        """
        if name in self.services or without_enums(name) in self.universe.hosts:
            raise ValueError(f"a host named {name} already exists: give each service a unique name")
        host = self.universe.host(name)
        service = Service(host, partial(main, *arguments, **more), restart_after_s, self._fail)
        self.services[name] = service
        service.start()
        return service

    def _fail(self, error: BaseException) -> None:
        self._failed.get_loop().call_soon(self._set_failure, error)

    def _set_failure(self, error: BaseException) -> None:
        if not self._failed.done():
            self._failed.set_exception(error)

    # --- The cluster ---

    @accepts_enums
    async def topic(
        self, name: str, *, partitions: int = 1, replication_factor: int = -1, config: Configs | None = None
    ) -> str:
        """Create a topic and wait until all of its partitions have a leader.

        Args:
            name: The topic's name.
            partitions: The number of partitions.
            replication_factor: The number of replicas per partition, or -1 for the cluster's default.
            config: Topic configs.

        Returns:
            The topic's name.

        Raises:
            RequestFailed: If the cluster rejects the topic.
        """
        await self._client.create_topic(name, partitions, replication_factor, arguments.configs(config))
        return name

    @accepts_enums
    async def produce(self, topic: str, *values: Value, key: Data = None) -> list[tuple[int, int]]:
        """Produce one record for each value, with acks=all.

        The producer is not idempotent, so a retry during a fault can write a record twice.

        Args:
            topic: The topic's name.
            *values: The record values in any form that `Kafka.produce` accepts, or None for a tombstone.
            key: The key of all the records.

        Returns:
            The (partition, offset) of each record.
        """
        dropped.note_key_without_value(key, values)
        messages = [arguments.Message(value, key) for value in values]
        wire = list(map(arguments.to_wire_message, messages))
        dropped.note_dropped_parts(messages, wire)
        return await self._producer.send(topic, wire, now_ms=self._env.clock.time_ms())

    @accepts_enums
    async def consume(self, topic: str, *, read_committed: bool = False) -> list[Consumed]:
        """Read a topic from its start to its current end.

        Args:
            topic: The topic's name.
            read_committed: Whether to omit the records of open and aborted transactions.

        Returns:
            The records, in offset order within each partition.
        """
        consumer = Consumer(self._client, read_committed=read_committed)
        positions = await consumer.offsets(topic, None, EARLIEST)
        ends = await consumer.offsets(topic, None, LATEST)
        return [record async for record in consumer.records(topic, positions, stop_at=ends)]

    # --- Fault injection ---

    @accepts_enums
    def inject_faults(
        self,
        *whom: SimulatedNode | Service,
        every_s: float = 60.0,
        for_s: float = 20.0,
        how: Sequence[str] = FAULT_KINDS,
    ) -> None:
        """Repeatedly take down one broker or service and bring it back, until `stop_faults` is called.

        The seed chooses the target, the kind of fault and its duration.

        Args:
            *whom: The brokers and services to choose from. The default is all brokers.
            every_s: The time from one fault to the next, in simulated seconds.
            for_s: The maximum duration of a fault. It must be less than `every_s`.
            how: The kinds of fault to choose from: `kill`, `cut_power` and `pause`.

        Raises:
            ValueError: If `how` has an unknown kind or `for_s` is out of range.
        """
        if unknown := set(how) - set(FAULT_KINDS):
            raise ValueError(f"how: expected any of {', '.join(FAULT_KINDS)}, got {', '.join(sorted(unknown))}")
        if not 0 < for_s < every_s:
            raise ValueError(
                f"for_s must be positive and less than every_s, got for_s={for_s:g} and every_s={every_s:g}"
            )
        targets: Sequence[SimulatedNode | Service] = whom or tuple(self.brokers.values())
        injector = Injector(self.universe, targets, every_s, for_s, how)
        self._injectors.append(injector)
        self._fault_tasks.append(asyncio.ensure_future(injector.run()))

    def stop_faults(self) -> None:
        """Stop injecting faults, and restart or resume every broker and service that is down."""
        for task in self._fault_tasks:
            task.cancel()
        self._fault_tasks.clear()
        for broker in self.brokers.values():
            broker.host.resume()
            if broker.node is None:
                broker.start()
        for service in self.services.values():
            service.host.resume()
            service.start()

    def log(self, text: str) -> None:
        """Add a line to the event log, which is printed if the test fails."""
        self.universe.log(text)

    # Earlier names, kept for compatibility.
    trouble = inject_faults
    calm = stop_faults
    tell = log
