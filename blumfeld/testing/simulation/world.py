"""What a simulated test is given: a cluster that serves, hosts for the services under test, and trouble."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar

from blumfeld.client.cluster import ClusterClient
from blumfeld.client.consumer.consumer import EARLIEST, LATEST, Consumed, Consumer
from blumfeld.client.producing import Producer
from blumfeld.testing import arguments
from blumfeld.testing.simulation.cluster import SimulatedNode
from blumfeld.testing.simulation.service import Service

if TYPE_CHECKING:
    from blumfeld.testing.arguments import Configs, Data
    from blumfeld.testing.simulation.cluster import SimulatedCluster
    from blumfeld.testing.simulation.universe import Universe

T = TypeVar("T")

PATIENCE_S = 120.0
"""How long a call of the test's own tries again while brokers are lost."""
WAYS_TO_GO = ("kill", "cut_power", "pause")


class World:
    """Made by `simulated`. `universe` has what is under it: hosts, links, clocks, disks."""

    def __init__(self, universe: Universe, cluster: SimulatedCluster) -> None:
        self.universe = universe
        self.brokers = cluster.nodes
        """By node id: 1, 2, … Each has `start()`, `stop()`, `kill()`, `cut_power()`."""
        self.bootstrap_servers = cluster.bootstrap_servers
        self.services: dict[str, Service] = {}
        self._env = universe.host("world").env()
        self._client = ClusterClient(self._env, self.bootstrap_servers, timeout_s=PATIENCE_S)
        self._producer = Producer(self._client)
        self._failed: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._troubles: list[asyncio.Task[None]] = []

    async def watch(self, test: Coroutine[Any, Any, T]) -> T:
        """The test's result. Raises what a service raised that nobody restarts, and where a broker could not go on."""
        task = asyncio.ensure_future(test)
        await asyncio.wait((task, self._failed), return_when=asyncio.FIRST_COMPLETED)
        if self._failed.done():
            task.cancel()
            self._failed.result()
        result = task.result()
        faults = [f"{node.host.name}: {fault}" for node in self.brokers.values() for fault in node.faults]
        assert not faults, f"brokers that could not go on: {faults}"
        return result

    # --- services -----------------------------------------------------------------------------------------------

    def start(
        self,
        name: str,
        main: Callable[..., Coroutine[Any, Any, object]],
        *arguments: Any,
        restart_after_s: float | None = None,
        **more: Any,
    ) -> Service:
        """Run `main(*arguments, **more)` as a process of its own, on the host `name`.

        Where it raises, or is killed, it starts again after `restart_after_s`; without that, an error of its is the
        test's.
        """
        if name in self.services or name in self.universe.hosts:
            raise ValueError(f"there is a host {name} already: each service has its own")
        host = self.universe.host(name)
        service = Service(host, partial(main, *arguments, **more), restart_after_s, self._fail)
        self.services[name] = service
        service.start()
        return service

    def _fail(self, error: BaseException) -> None:
        self._failed.get_loop().call_soon(self._tell_failure, error)

    def _tell_failure(self, error: BaseException) -> None:
        if not self._failed.done():
            self._failed.set_exception(error)

    # --- the cluster --------------------------------------------------------------------------------------------

    async def topic(
        self, name: str, *, partitions: int = 1, replication_factor: int = -1, config: Configs | None = None
    ) -> str:
        """Create a topic; its leaders serve when this returns."""
        await self._client.create_topic(name, partitions, replication_factor, arguments.configs(config))
        return name

    async def produce(self, topic: str, *values: Data, key: Data = None) -> list[tuple[int, int]]:
        """Produce values with acks=all, each once; returns (partition, offset) of each."""
        wire = [arguments.on_the_wire(arguments.Message(value, key)) for value in values]
        return await self._producer.send(topic, wire, now_ms=self._env.clock.time_ms())

    async def consume(self, topic: str, *, read_committed: bool = False) -> list[Consumed]:
        """All records there are now, ordered within each partition."""
        consumer = Consumer(self._client, read_committed=read_committed)
        positions = await consumer.offsets(topic, None, EARLIEST)
        ends = await consumer.offsets(topic, None, LATEST)
        return [record async for record in consumer.records(topic, positions, stop_at=ends)]

    # --- trouble ------------------------------------------------------------------------------------------------

    def trouble(
        self,
        *whom: SimulatedNode | Service,
        every_s: float = 60.0,
        for_s: float = 20.0,
        how: Sequence[str] = WAYS_TO_GO,
    ) -> None:
        """From now on, lose one of `whom` (the brokers, if none is named) every so often, and have it back.

        Args:
            every_s: from one loss to the next.
            for_s: how long each is gone, at most.
            how: of `kill`, `cut_power` and `pause`; the seed decides, as it does who and for how long.
        """
        if unknown := set(how) - set(WAYS_TO_GO):
            raise ValueError(f"how: {', '.join(WAYS_TO_GO)} are known, not {', '.join(sorted(unknown))}")
        if not 0 < for_s < every_s:
            raise ValueError(f"for_s must be less than every_s, not {for_s:g} of {every_s:g}")
        chosen: Sequence[SimulatedNode | Service] = whom or tuple(self.brokers.values())
        self._troubles.append(asyncio.ensure_future(self._trouble(chosen, every_s, for_s, how)))

    async def _trouble(
        self, whom: Sequence[SimulatedNode | Service], every_s: float, for_s: float, how: Sequence[str]
    ) -> None:
        chance = random.Random(f"trouble {self.universe.random.random()}")  # noqa: S311 - repeatable on purpose
        while True:
            await asyncio.sleep(every_s - for_s)
            one, way, gone_s = chance.choice(whom), chance.choice(how), for_s * chance.random()
            if one.is_up and way == "pause":
                self.tell(f"pauses {one.host.name} for {gone_s:.1f} s")
                one.host.pause()
            elif one.is_up:
                getattr(one, way)()
            await asyncio.sleep(gone_s)
            if way == "pause":
                one.host.resume()
            elif not one.is_up:
                one.start()
            await asyncio.sleep(for_s - gone_s)

    def calm(self) -> None:
        """No more trouble: who is gone comes back."""
        for trouble in self._troubles:
            trouble.cancel()
        self._troubles.clear()
        for broker in self.brokers.values():
            broker.host.resume()
            if broker.node is None:
                broker.start()
        for service in self.services.values():
            service.host.resume()
            service.start()

    def tell(self, text: str) -> None:
        """Add a line to the story, which is printed where the test fails."""
        self.universe.tell(text)
