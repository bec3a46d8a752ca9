"""Provides the client of one operation. It retries without a limit, and records what it is waiting for."""

from __future__ import annotations

import asyncio
from inspect import isawaitable

from blumfeld.client.errors import NodeConnectionError
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey, request_class
from blumfeld.protocol.records import Record, build_batch
from tests.helpers.simulated_broker import errors_in
from tests.sim.progress.world import DETECTION_S

FIRST_RETRY_S, MAX_RETRY_S = 0.05, 1.0
LINGER_S = 0.1
BUSY_PAUSE_S = 0.6
"""The pause of a busy neighbour. It is shorter than every check interval of the cluster."""
TOPIC_RESOURCE, BROKER_RESOURCE, GROUP_RESOURCE = 2, 4, 32
LATEST, EARLIEST = -1, -2


class Rejected(Exception):
    """A request has failed with errors that a client does not retry."""

    def __init__(self, key, errors):
        super().__init__(f"{key.name} failed with {_names(errors)}")
        self.errors = errors


class Actor:
    """The client of one operation. Its topic, group and transactional ID are called `name`, unless it has several."""

    def __init__(self, world, name, *, may_be_delayed=False):
        self.world = world
        self.name = name
        self.is_prepared = asyncio.Event()
        self.may_continue = asyncio.Event()
        self.waits_for = ""
        self.last_error = ""
        self.tasks = []
        """The operation's background tasks, which end with it."""
        self._delay_s = world.random.choice((0.0, world.delay_s)) if may_be_delayed else 0.0

    async def fault(self):
        """End the preparation. Return as the fault begins or, depending on the seed, some seconds later."""
        self.is_prepared.set()
        await self.may_continue.wait()
        await asyncio.sleep(self._delay_s)

    async def detected_fault(self):
        """End the preparation, and return when the cluster has had the time to detect the fault."""
        if not self.is_prepared.is_set():
            await self.fault()
        await asyncio.sleep(self.world.fault_began_s + DETECTION_S - self.world.universe.elapsed_s)

    def in_background(self, coroutine):
        self.tasks.append(asyncio.create_task(coroutine))
        return self.tasks[-1]

    def keep_busy(self, work):
        """Await `work()` again and again in the background, if the run has busy neighbours."""

        async def repeat():
            while True:
                await work()
                await asyncio.sleep(BUSY_PAUSE_S)

        if self.world.fault.has_neighbours:
            self.in_background(repeat())

    def raise_background_errors(self):
        for task in self.tasks:
            if task.done() and not task.cancelled():
                task.result()

    async def require(self, what, condition):
        """Call `condition`, which may be asynchronous, until it returns a true value. Return that value."""
        delay_s = FIRST_RETRY_S
        while True:
            if asyncio.current_task() not in self.tasks:
                self.waits_for = self.waits_for or what
            result = condition()
            if result := await result if isawaitable(result) else result:
                if self.waits_for == what:
                    self.waits_for = ""
                return result
            await asyncio.sleep(delay_s)
            delay_s = min(2 * delay_s, MAX_RETRY_S)

    async def send(self, to, key, *, max_version=None, **fields):
        """Send a request once, and return the response or None.

        `to` is a broker ID, a topic for the leader of its partition 0, or a tuple of a topic and a partition.
        """
        if not isinstance(to, int):
            to = self.world.partition(*([to] if isinstance(to, str) else to)).leader
        if to < 0:
            self.last_error = f"{key.name}: no leader"
            return None
        try:
            response = await self.world.send(to, self._build(request_class(key), fields), max_version)
        except NodeConnectionError as error:
            self.last_error = f"{key.name}: {error}"
            return None
        if errors := errors_in(response):
            self.last_error = f"{key.name}: {_names(errors)} from broker {to}"
        return response

    async def request(self, to, key, *, accept=(), retry=(), **fields):
        """Repeat a request until it has no errors but those in `accept`. `retry` adds to the retriable errors."""

        async def attempt():
            response = await self.send(to, key, **fields)
            if response is None:
                return None
            errors = errors_in(response).difference(accept)
            if any(not error.retriable and error not in retry for error in errors):
                raise Rejected(key, errors)
            return None if errors else response

        return await self.require(f"{key.name} succeeds", attempt)

    def _build(self, struct_type, values):
        """Build a struct from nested dictionaries. A topic's name stands for its ID."""
        types = {field.name: field.type for field in struct_type.fields}
        struct = struct_type(**({"timeout_ms": 2_000} if "timeout_ms" in types else {}))
        for name, value in values.items():
            if name == "topic_id":
                value = self.world.image.topics.get(value).id
            elif isinstance(value, dict):
                value = self._build(types[name], value)
            elif value and isinstance(types[name], type):
                value = [self._build(types[name], item) for item in value]
            setattr(struct, name, value)
        return struct

    # Requests that many operations need

    async def create_topic(self, replicas=None, *, suffix="", name=None, partitions=1, configs=None):
        """Create a topic whose partitions all have the given replicas, and return its name."""
        name = name or self.name + suffix
        assignments = [{"partition_index": i, "broker_ids": replicas or self.world.replicas} for i in range(partitions)]
        entries = [{"name": key, "value": str(value)} for key, value in (configs or {}).items()]
        await self.create(name=name, num_partitions=-1, replication_factor=-1, assignments=assignments, configs=entries)
        return name

    async def create(self, **topic):
        """Create a topic. Concurrent operations share a request, because metadata writes dominate the cost of a run."""
        world = self.world
        world.topics_to_create.append(topic)
        await asyncio.sleep(LINGER_S)
        topics, world.topics_to_create = world.topics_to_create, []
        if topics:
            await self.request(
                world.first, ApiKey.CREATE_TOPICS, topics=topics, accept=[ErrorCode.TOPIC_ALREADY_EXISTS]
            )
        await self.require("the topic is in the metadata", lambda: world.image.topics.get(topic["name"]))

    async def delete_topic(self, topic):
        world, is_gone = self.world, [ErrorCode.UNKNOWN_TOPIC_OR_PARTITION]
        await self.request(world.first, ApiKey.DELETE_TOPICS, topics=[{"name": topic}], accept=is_gone)
        await self.require("the topic has left the metadata", lambda: not world.image.topics.get(topic))

    async def configure(self, name, configs, resource_type=TOPIC_RESOURCE):
        entries = [{"name": key, "config_operation": 0, "value": str(value)} for key, value in configs.items()]
        resource = {"resource_type": resource_type, "resource_name": name, "configs": entries}
        await self.request(self.world.first, ApiKey.INCREMENTAL_ALTER_CONFIGS, resources=[resource])

    def batch(self, *, key=b"key", size=1, **producer):
        now_ms = self.world.universe.clock.time_ms()
        return build_batch([Record(0, now_ms, key, bytes(size), ())], **producer)

    async def produce(self, topic, batch=None, *, index=0, acks=-1, **options):
        """Write a batch, and return its offset."""
        data = {
            "name": topic,
            "topic_id": topic,
            "partition_data": [{"index": index, "records": batch or self.batch()}],
        }
        response = await self.request((topic, index), ApiKey.PRODUCE, acks=acks, topic_data=[data], **options)
        return response.responses[0].partition_responses[0].base_offset

    async def require_offset(self, what, topic, least, timestamp=LATEST):
        """Wait until the last stable offset, or with EARLIEST the log start offset, is at least `least`."""

        async def is_reached():
            wanted = {"name": topic, "partitions": [{"partition_index": 0, "timestamp": timestamp}]}
            response = await self.request(topic, ApiKey.LIST_OFFSETS, replica_id=-1, isolation_level=1, topics=[wanted])
            return response.topics[0].partitions[0].offset >= least

        await self.require(what, is_reached)


def _names(errors):
    return ", ".join(sorted(error.name for error in errors))
