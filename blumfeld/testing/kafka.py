"""What a test does with a cluster: topics, records, groups, and waiting for what must become true.

Owns one thread with an event loop for its own requests, so that it may be used from any thread and from coroutines of
any loop. Works against every cluster that speaks the protocol, not only ours.
"""

from __future__ import annotations

import asyncio
import inspect
import os
import threading
import time
from collections.abc import Callable, Coroutine, Mapping, Sequence
from difflib import get_close_matches
from typing import TYPE_CHECKING, Any, TypeVar

from blumfeld.client import waiting
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.consumer.consumer import EARLIEST, LATEST, Consumed, Consumer
from blumfeld.client.errors import NoBroker, RequestFailed
from blumfeld.client.groups import Groups
from blumfeld.client.producing import Message as WireMessage
from blumfeld.client.producing import Producer
from blumfeld.env.environment import Env
from blumfeld.protocol.errors import ErrorCode
from blumfeld.rpc.node_client import LinkError
from blumfeld.security.access import OPEN, client_access
from blumfeld.testing import arguments
from blumfeld.testing.arguments import Configs, Data, Headers, Message, Seconds, Timestamp
from blumfeld.testing.names import unique_name

if TYPE_CHECKING:
    from blumfeld.client.admin.transactions import Transaction
    from blumfeld.client.groups import Summary
    from blumfeld.launch.seed.seed_file import Given, Seed
    from blumfeld.testing.aio import Aio
    from blumfeld.testing.asserting import Expected
    from blumfeld.testing.cluster import Cluster
    from blumfeld.testing.transactions import OpenTransaction

T = TypeVar("T")

DEFAULT_TIMEOUT_S = 15.0
UNKNOWN_TOPIC_S = 1.0
"""How long a topic that is not there may still turn up: made a moment ago, another broker may know it already."""
POLL_S = 0.02


class Kafka:
    """A cluster as a test uses it.

    Keys, values and headers are bytes or text. A topic that does not exist is refused with the names that are like it;
    `produce` makes it, where the cluster makes topics by itself.

    Args:
        bootstrap_servers: comma-separated host:port.
        timeout_s: how long calls retry, and waiting waits, unless told otherwise.
        security: what it takes to get in, by the names that Java's clients have for it (`security.protocol`, …).
    """

    def __init__(
        self,
        bootstrap_servers: str,
        *,
        timeout_s: Seconds = DEFAULT_TIMEOUT_S,
        security: Mapping[str, str] | None = None,
    ) -> None:
        self.bootstrap_servers = bootstrap_servers
        self._security = dict(security or {})
        self._timeout_s = arguments.seconds("timeout_s", timeout_s)
        self._env = Env.real()
        self._made: set[str] = set()
        self._produced_to: set[str] = set()
        self._controlled: Cluster | None = None
        self._connect()

    def _connect(self) -> None:
        self._process = os.getpid()
        access = client_access(self._security, "security", self._env) if self._security else OPEN
        self._cluster = ClusterClient(
            self._env,
            self.bootstrap_servers,
            client_id="blumfeld-testing",
            timeout_s=self._timeout_s,
            access=access,
        )
        self._producer = Producer(self._cluster)
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="blumfeld-testing", daemon=True)
        self._thread.start()

    def close(self) -> None:
        """Close the connections and end the thread."""
        if self._loop.is_closed() or self._process != os.getpid():
            return
        self._run(self._cluster.close())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join(5.0)
        self._loop.close()

    def another(self, *, timeout_s: Seconds) -> Kafka:
        """One for the same cluster, with other patience."""
        return Kafka(self.bootstrap_servers, timeout_s=timeout_s, security=self._security)

    @property
    def cluster(self) -> Cluster:
        """Its brokers, to kill, cut off, and the like. Raises RuntimeError where nobody here has started them."""
        if self._controlled is None:
            raise RuntimeError(f"the brokers at {self.bootstrap_servers} were not started here: a Cluster has its own")
        return self._controlled

    @property
    def aio(self) -> Aio:
        """The same calls for coroutines, under asyncio or trio: `await kafka.aio.wait_until_consumed(group, topic)`."""
        from blumfeld.testing.aio import Aio

        return Aio(self)

    if not TYPE_CHECKING:  # it knows what is here

        def __getattr__(self, name: str) -> Any:
            """Say where that is which brokers have: `fault`, `clock`."""
            cluster = vars(self).get("_controlled")
            is_theirs = not name.startswith("_") and hasattr(type(cluster), name)
            where = f": its brokers have it, kafka.cluster.{name}" if is_theirs else ""
            raise AttributeError(f"'Kafka' object has no attribute {name!r}{where}", name=name, obj=self)

    def __enter__(self) -> Kafka:
        return self

    def __exit__(self, *exc: object) -> None:
        self.close()

    # --- topics ------------------------------------------------------------------------------------------------

    def topic(
        self,
        name: str | None = None,
        *,
        partitions: int = 1,
        replication_factor: int = -1,
        config: Configs | None = None,
    ) -> str:
        """Create a topic (a unique name where none is given) and return its name once its leaders serve."""
        name = arguments.text("topic", name or unique_name("topic"))
        count = arguments.number("partitions", partitions)
        replicas = arguments.number("replication_factor", replication_factor)
        self._run(self._cluster.create_topic(name, count, replicas, arguments.configs(config)))
        self._made.add(name)
        return name

    def seed(self, given: Given | Seed) -> list[str]:
        """Make those topics of a seed, a file or a mapping, that are not there yet, with their records; which ones."""
        from blumfeld.launch.seed.seed_file import Seed, plant, read_seed

        seed = given if isinstance(given, Seed) else read_seed(given)
        if seed is not given and (seed.users or seed.acls):
            raise ValueError("seed: users and ACLs are for a new cluster: Cluster(seed=…)")
        made = self._run(plant(self._cluster, seed))
        self._made.update(made)
        return made

    def delete_topic(self, name: str) -> None:
        """Delete a topic."""
        self._run(self._on(name, self._cluster.delete_topic(name)))
        self._made.discard(name)
        self._produced_to.discard(name)

    def topics(self) -> list[str]:
        """Names of all topics, internal ones left out."""
        found = self._run(self._cluster.metadata())
        return sorted(t.name for t in found.topics if not t.is_internal and t.name is not None)

    def made_topics(self) -> list[str]:
        """Names of the topics that exist because `topic` or `produce` of this object made them."""
        return [name for name in self.topics() if name in self._made]

    def leaders(self, topic: str) -> dict[int, int]:
        """Leader's node id of each partition, −1 where there is none."""
        found = self._run(self._on(topic, self._cluster.topic(topic, leading=())))
        return {p.partition_index: p.leader_id for p in found.partitions}

    def isr(self, topic: str, partition: int = 0) -> list[int]:
        """Node ids of a partition's in-sync replicas."""
        found = self._run(self._on(topic, self._cluster.topic(topic, leading=())))
        return sorted(next(p.isr_nodes for p in found.partitions if p.partition_index == partition))

    def replicas(self, topic: str, partition: int = 0) -> list[int]:
        """Node ids of a partition's replicas; the first is preferred as leader."""
        from blumfeld.client.admin.leaders import Leaders

        return list(self._run(self._on(topic, Leaders(self._cluster).of(topic, partition))).replica_nodes)

    def move_leader(self, topic: str, partition: int = 0, *, to: int) -> None:
        """Have another replica lead, one that is in sync; returns when all know it that are asked."""
        from blumfeld.client.admin.leaders import Leaders

        self._run(self._on(topic, Leaders(self._cluster).move(topic, partition, to)))
        self._wait(lambda: self.leaders(topic)[partition] == to, f"{to} leads {topic}-{partition}", None, lambda: "")

    def elect_unclean(self, topic: str, partition: int = 0) -> int:
        """Have a replica lead that was out of sync, where no other is left. Returns the offset where its log ends: what
        was there from this one on is lost, although its producers were told that it was safe."""
        from blumfeld.client.admin.leaders import UNCLEAN, Leaders

        leaders = Leaders(self._cluster)
        self._run(self._on(topic, leaders.elect(topic, partition, UNCLEAN)))
        return self._run(leaders.began(topic, partition))

    # --- records -----------------------------------------------------------------------------------------------

    def produce(
        self,
        topic: str,
        *values: Data,
        key: Data = None,
        headers: Headers | None = None,
        partition: int | None = None,
        timestamp: Timestamp | None = None,
        acks: int | str = -1,
    ) -> list[tuple[int, int]]:
        """Produce values, all with the same key and headers; returns (partition, offset) of each."""
        pairs = arguments.headers(headers)
        messages = [Message(value, key, pairs, timestamp, partition) for value in values]
        return self.produce_messages(topic, messages, acks=acks)

    def produce_messages(
        self, topic: str, messages: Sequence[Message | WireMessage], *, acks: int | str = -1
    ) -> list[tuple[int, int]]:
        """Produce messages; returns (partition, offset) of each."""
        topic = arguments.text("topic", topic)
        wire = [arguments.on_the_wire(message) for message in messages]
        return self._run(self._produce(topic, wire, arguments.acks(acks)))

    async def _produce(self, topic: str, messages: Sequence[WireMessage], acks: int) -> list[tuple[int, int]]:
        await self._note(topic)
        return await self._producer.send(topic, messages, now_ms=self._env.clock.time_ms(), acks=acks)

    async def _note(self, topic: str) -> None:
        """Remember a topic that producing to it makes."""
        if topic not in self._produced_to:
            if await self._is_unknown(topic):
                self._made.add(topic)
            self._produced_to.add(topic)

    def transaction(self, transactional_id: str | None = None, *, timeout: Seconds = 60) -> OpenTransaction:
        """A transaction to produce in: `with kafka.transaction() as transaction: …`.

        Args:
            transactional_id: producers that had it before are fenced; a unique one if none is given.
            timeout: when the cluster aborts the transaction by itself.
        """
        from blumfeld.client.admin.transactions import Transactions
        from blumfeld.client.producer.transactional import TransactionalProducer
        from blumfeld.testing.transactions import OpenTransaction

        name = arguments.text("transactional_id", transactional_id or unique_name("transaction"))
        timeout_ms = round(arguments.seconds("timeout", timeout) * 1000)
        producer = TransactionalProducer(self._cluster, name, timeout_ms=timeout_ms)
        return OpenTransaction(producer, self._env.clock, self._run, self._note, Transactions(self._cluster).ended)

    def transactions(self) -> list[Transaction]:
        """What each transactional id has done last, or has open."""
        from blumfeld.client.admin.transactions import Transactions

        return self._run(Transactions(self._cluster).listed())

    def consume(
        self,
        topic: str,
        *,
        partition: int | None = None,
        offset: int | None = None,
        read_committed: bool = False,
    ) -> list[Consumed]:
        """All records there are now, from the start (or `offset`) to the end, ordered within each partition."""
        partition = None if partition is None else arguments.number("partition", partition)
        offset = None if offset is None else arguments.number("offset", offset)
        return self._run(self._on(topic, self._consume(topic, partition, offset, read_committed)))

    async def _consume(
        self, topic: str, partition: int | None, offset: int | None, read_committed: bool
    ) -> list[Consumed]:
        consumer = Consumer(self._cluster, read_committed=read_committed)
        partitions = None if partition is None else [partition]
        positions = await consumer.offsets(topic, partitions, EARLIEST)
        if offset is not None:
            positions = dict.fromkeys(positions, offset)
        ends = await consumer.offsets(topic, partitions, LATEST)
        return [record async for record in consumer.records(topic, positions, stop_at=ends)]

    def offsets(self, topic: str, timestamp: Timestamp = LATEST) -> dict[int, int]:
        """Each partition's end, or the offset of its first record at or after `timestamp`, -1 where there is none."""
        at = arguments.timestamp(timestamp)
        return self._run(self._on(topic, Consumer(self._cluster).offsets(topic, None, at)))

    def assert_produced(
        self,
        topic: str,
        value: Expected = ...,
        *,
        key: Expected = ...,
        times: int | None = None,
        read_committed: bool = False,
        timeout: Seconds = 5,
    ) -> list[Consumed]:
        """A topic has records with that value and key, `times` of them if that is given; returns them.

        What is missing may come within `timeout`. AssertionError says what is there instead.

        Args:
            topic: whose records.
            value: bytes or text, None for a tombstone, or a function that is given it and says whether it is right.
            key: the same.
            times: how many there are to be; one at least if it is not given.
            read_committed: leave out what is open or aborted.
            timeout: how long to wait for what is missing.
        """
        __tracebackhide__ = True
        from blumfeld.testing.asserting import produced

        patience_s = arguments.seconds("timeout", timeout)
        return produced(self, topic, value, key, times, patience_s, read_committed=read_committed)

    # --- groups ------------------------------------------------------------------------------------------------

    def assert_committed(
        self, group: str, topic: str, offset: int | None = None, *, partition: int = 0, timeout: Seconds = 5
    ) -> int:
        """A group has committed that offset of a partition (its end if none is given), or does within `timeout`.

        AssertionError says what it has committed instead.
        """
        __tracebackhide__ = True
        from blumfeld.testing.asserting import committed

        return committed(self, group, topic, offset, partition, arguments.seconds("timeout", timeout))

    def groups(self) -> list[Summary]:
        """All groups, each with `group_id`, `state`, `members` and `lag`: records that it has yet to read."""
        return self._run(Groups(self._cluster).summaries())

    def committed(self, group: str) -> dict[tuple[str, int], int]:
        """Offsets that a group has committed."""
        return self._run(Groups(self._cluster).committed(group))

    def members(self, group: str) -> list[str]:
        """Member ids of a group."""
        try:
            return list(self._run(Groups(self._cluster).members(group)).assigned)
        except RequestFailed as error:
            if error.code == ErrorCode.GROUP_ID_NOT_FOUND:
                return []
            raise

    def wait_for_assignment(self, group: str, *, members: int = 1, timeout: Seconds | None = None) -> None:
        """Return once the group is stable with at least so many members that have assignments."""
        __tracebackhide__ = True
        what = f"group {group} has {members} assigned member(s)"
        self._wait_to_see(lambda: waiting.assigned(self._cluster, group, members), what, timeout)

    def wait_until_consumed(self, group: str, topic: str, *, timeout: Seconds | None = None) -> None:
        """Return once the group has committed up to the ends that the topic has now."""
        __tracebackhide__ = True
        ends = self.offsets(topic)
        what = f"group {group} has committed {topic} up to {ends}"
        self._wait_to_see(lambda: waiting.consumed(self._cluster, group, topic, ends), what, timeout)

    def wait_until(
        self, condition: Callable[[], object], what: str = "the condition holds", timeout: Seconds | None = None
    ) -> None:
        """Poll `condition` until it holds. Raises TimeoutError that says `what` did not become true."""
        __tracebackhide__ = True
        self._wait(condition, what, timeout, lambda: "")

    def _wait_to_see(
        self, look: Callable[[], Coroutine[Any, Any, waiting.Seen]], what: str, timeout: Seconds | None
    ) -> None:
        __tracebackhide__ = True
        seen = waiting.Seen(False, "")

        def is_so() -> bool:
            nonlocal seen
            seen = self._run(look())
            return seen.is_so

        self._wait(is_so, what, timeout, lambda: seen.instead)

    def _wait(
        self, condition: Callable[[], object], what: str, timeout: Seconds | None, seen: Callable[[], str]
    ) -> None:
        __tracebackhide__ = True
        limit = self._timeout_s if timeout is None else arguments.seconds("timeout", timeout)
        deadline = time.monotonic() + limit
        while not (found := condition()):
            if time.monotonic() > deadline:
                words = [f"after {limit:g} s it is still not so that {what}", seen(), _standing_loop()]
                raise TimeoutError("; ".join(filter(None, words)))
            time.sleep(POLL_S)
        if inspect.iscoroutine(found):
            found.close()
            raise TypeError(f"wait_until: a plain function is allowed, not a coroutine function ({condition!r})")

    # --- all calls ---------------------------------------------------------------------------------------------

    async def _on(self, topic: str, request: Coroutine[Any, Any, T]) -> T:
        """Answer a request about a topic that should be there; refuse with names like it where it is not."""
        deadline = self._env.clock.monotonic() + UNKNOWN_TOPIC_S
        try:
            while await self._is_unknown(arguments.text("topic", topic)):
                if self._env.clock.monotonic() > deadline:
                    raise RequestFailed(
                        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"topic {topic}", await self._those_like(topic)
                    )
                await asyncio.sleep(POLL_S)
        except BaseException:
            request.close()
            raise
        return await request

    async def _is_unknown(self, topic: str) -> bool:
        found = await self._cluster.retry(lambda: self._cluster.metadata([topic]))
        return bool(found.topics[0].error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)

    async def _those_like(self, topic: str) -> str:
        names = [t.name for t in (await self._cluster.metadata()).topics if t.name is not None and not t.is_internal]
        close = get_close_matches(topic, names, n=3)
        if close:
            return f"no such topic; did you mean {' or '.join(close)}?"
        return f"no such topic; there are {', '.join(sorted(names)[:10])}" if names else "no such topic; there are none"

    def _run(self, coroutine: Coroutine[Any, Any, T]) -> T:
        """The result of a coroutine on the thread that this process has for it."""
        if self._process != os.getpid():  # a fork has the object, but not its thread
            coroutine.close()
            raise RuntimeError(
                "this object belongs to the process that made it: make one here, Kafka(bootstrap_servers)"
            )
        if self._loop.is_closed():
            coroutine.close()
            raise RuntimeError("closed already: make another one, Kafka(bootstrap_servers)")
        future = asyncio.run_coroutine_threadsafe(coroutine, self._loop)
        limit = self._timeout_s * 4
        try:
            return future.result(limit)
        except LinkError as error:
            raise NoBroker(str(error)) from error
        except TimeoutError:
            if future.done():
                raise
            future.cancel()
            raise TimeoutError(f"{self.bootstrap_servers} did not answer within {limit:g} s") from None


def _standing_loop() -> str:
    """What to say to who waits in a coroutine for something that its own event loop would have to do."""
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return ""
    return "the event loop stood still meanwhile: in a coroutine, wait with `await kafka.aio.wait_until_consumed(…)`"
