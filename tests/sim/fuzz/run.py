"""Sends mutated frames to a real broker process and checks that it keeps serving valid requests.

Each mutated frame is followed by a valid request on the same connection. The broker must respond to the valid request
there, or on a new connection if it closes or delays the first one. Any response to a mutated frame must decode
completely at its version.

At the end, the broker log must be of bounded size and free of tracebacks, memory must have grown by at most
`MAX_GROWTH_BYTES` since the warm-up, and no file descriptors may have leaked.
"""

from __future__ import annotations

import asyncio
import random
import struct
import time
from collections import Counter, deque
from collections.abc import Awaitable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from ssl import SSLContext
from typing import Any

from blumfeld.broker.api_table import SERVED
from blumfeld.broker.controller_apis import controller_table
from blumfeld.broker.request_types import Api
from blumfeld.protocol.errors import ProtocolError
from blumfeld.protocol.frame import decode_request_header, decode_response, encode_request
from blumfeld.protocol.keys import ApiKey, request_class
from blumfeld.protocol.messages.api_versions import ApiVersionsRequest, ApiVersionsResponse
from blumfeld.protocol.messages.create_topics import CreateTopicsRequest
from blumfeld.protocol.messages.delete_topics import DeleteTopicsRequest
from blumfeld.protocol.messages.metadata import MetadataRequest
from blumfeld.protocol.messages.produce import ProduceRequest
from blumfeld.protocol.messages.unregister_broker import UnregisterBrokerRequest
from blumfeld.protocol.primitives import ZERO_UUID
from blumfeld.protocol.schema import Request
from blumfeld.testing import Cluster
from blumfeld.testing.cluster import BrokerHandle
from tests.helpers.noisy_clients import noisy_clients
from tests.protocol.golden.exchanges import clients, golden
from tests.sim.fuzz.batches import Batches, make_bombs
from tests.sim.fuzz.mutate import Mutant, Mutator
from tests.sim.fuzz.request_generator import RequestGenerator

CONNECTIONS = 12
MAX_GROWTH_BYTES = 64 << 20
MAX_LOG_BYTES = 1 << 20
MAX_FILES_LEFT = 60
"""Enough for open segment files, but far below the thousands of connections that a run opens."""
WARM_UP = 500
PIPELINED_TIMEOUT_S = 0.15
"""How long the valid request may wait behind a mutated frame before it is sent on a new connection."""
RESPONSE_TIMEOUT_S = 20.0
"""The timeout of a valid request on its own connection."""
SWEEP_EVERY = 2_000
STEADY = "steady"
FIRST_GOOD_ID = 0x40000000
TOPICS: dict[str, dict[str, str]] = {
    STEADY: {"max.message.bytes": "1048588", "retention.bytes": "10000000", "segment.bytes": "2000000"},
    "plain": {"segment.bytes": "2000000", "retention.bytes": "4000000"},
    "compact": {"cleanup.policy": "compact"},
    "lz4": {"compression.type": "lz4"},
    "stamped": {"message.timestamp.type": "LogAppendTime"},
    "strict": {"message.timestamp.before.max.ms": "1000", "message.timestamp.after.max.ms": "1000"},
}


def cases(table: Mapping[int, Api]) -> list[tuple[ApiKey, int]]:
    """Return every API and version of a table, except Produce v0 to v2, which are advertised but unsupported."""
    return [
        (ApiKey(key), version)
        for key, api in table.items()
        for version in range(api.first_version, api.last_version + 1)
        if version in request_class(ApiKey(key)).VERSIONS
    ]


CASES = cases(SERVED)


class Defect(AssertionError):
    """A failure that the fuzzer found."""


@dataclass
class FuzzStats:
    """The statistics of a fuzz run."""

    mutations: Counter[str] = field(default_factory=Counter)
    outcomes: Counter[str] = field(default_factory=Counter)
    sent: int = 0
    reached: int = 0
    rss_before: int = 0
    rss_after: int = 0
    log_bytes: int = 0
    files_left: int = 0

    def __str__(self) -> str:
        mutations = ", ".join(f"{mutation} {count}" for mutation, count in self.mutations.most_common())
        outcomes = ", ".join(f"{what} {count}" for what, count in self.outcomes.most_common())
        return (
            f"{self.sent} frames, {100 * self.reached // max(self.sent, 1)} % to a body decoder\n"
            f"  {mutations}\n  {outcomes}\n"
            f"  RSS {self.rss_before >> 20} → {self.rss_after >> 20} MiB, log {self.log_bytes} bytes, "
            f"{self.files_left:+} files open"
        )


class Channel:
    """One connection to the broker."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer

    @classmethod
    async def open(cls, address: tuple[str, int], tls: SSLContext | None = None) -> Channel:
        return cls(*await asyncio.open_connection(*address, ssl=tls))

    def write(self, data: bytes) -> None:
        self._writer.write(data)

    async def read(self) -> bytes | None:
        """Return the next frame, or None if the connection is closed."""
        try:
            size = struct.unpack(">i", await self._reader.readexactly(4))[0]
            return await self._reader.readexactly(size)
        except (asyncio.IncompleteReadError, ConnectionError):
            return None

    def abort(self) -> None:
        self._writer.transport.abort()


class Fuzzer:
    """One fuzz run against the listener at `address`, which serves the APIs in `table` and belongs to process `pid`."""

    NODE_ID = 1

    def __init__(self, seed: int, address: tuple[str, int], pid: int, table: Mapping[int, Api] = SERVED) -> None:
        self.tally = FuzzStats()
        self._table = table
        self._cases = cases(table)
        self._address = address
        self._pid = pid
        self._rng = random.Random(seed)
        self._topic_ids: list[bytes] = []
        self._plausible = RequestGenerator(self._rng, self._topic_ids)
        self._mutator = Mutator(self._rng)
        self._golden = [exchange.request for client in clients() for exchange in golden(client)]
        self._good_id = FIRST_GOOD_ID
        self._left = 0
        self._recent: deque[Mutant] = deque(maxlen=3 * CONNECTIONS)
        self._batches = Batches(random.Random(0))

    async def run(self, frames: int) -> None:
        """Send `frames` mutated frames, including the warm-up. Raise Defect on a failure."""
        await self._prepare()
        await self._send(min(WARM_UP, frames))
        self.tally.rss_before = rss_bytes(self._pid)
        while self.tally.sent < frames:
            await self._send(min(SWEEP_EVERY, frames - self.tally.sent))
            await self._sweep()
        self.tally.rss_after = rss_bytes(self._pid)

    async def _send(self, count: int) -> None:
        self._left = count
        async with asyncio.TaskGroup() as group:
            for _ in range(CONNECTIONS):
                group.create_task(self._work())

    async def _work(self) -> None:
        channel: Channel | None = None
        while self._left > 0:
            self._left -= 1
            mutant = self._mutant()
            self._recent.append(mutant)
            self.tally.sent += 1
            self.tally.mutations[mutant.mutation] += 1
            self.tally.reached += mutant.reaches_decoder(self._table)
            try:
                channel = await self._try(channel or await Channel.open(self._address), mutant)
            except (Defect, ProtocolError, OSError) as error:
                raise Defect(f"{error!r} after {mutant.mutation} {describe(mutant)}\n{self.history()}") from error
        if channel is not None:
            channel.abort()

    def history(self) -> str:
        """Describe the most recent mutated frames, oldest first."""
        return "\n".join(f"  {mutant.mutation}: {describe(mutant)}" for mutant in self._recent)

    # Frames

    def _mutant(self) -> Mutant:
        if self._rng.random() < 0.05:
            frame = self._rng.choice(self._golden)
        else:
            key, version = self._rng.choice(self._cases)
            request = self._plausible.request(request_class(key), version)
            client_id = self._rng.choice(("fuzz", "fuzz", None, "", "__admin_client"))
            frame = framed(request, version, self._rng.randrange(FIRST_GOOD_ID), client_id)[4:]
        while True:
            mutant = self._mutator.mutate(frame, len(frame) - len(decode_request_header(frame)[1]))
            if not unregisters(mutant.frame, self.NODE_ID):
                return mutant

    def _valid_request(self) -> tuple[int, Request, int]:
        """Return a correlation ID, a valid request and its version."""
        self._good_id += 1
        choice = self._good_id % 8
        if choice == 0:
            partition = ProduceRequest.Topic.Partition(index=0, records=self._batches.valid())
            topic = ProduceRequest.Topic(name=STEADY, partition_data=[partition])
            return self._good_id, ProduceRequest(acks=-1, timeout_ms=5000, topic_data=[topic]), 9
        if choice == 1:
            return self._good_id, MetadataRequest(topics=[MetadataRequest.Topic(name=STEADY)]), 9
        return self._good_id, ApiVersionsRequest(), 0

    # Exchanges

    async def _try(self, channel: Channel, mutant: Mutant) -> Channel | None:
        """Send a mutated frame followed by a valid request, and return the connection if it is still usable."""
        if not mutant.framed:
            channel.write(mutant.data)
            await asyncio.sleep(0)
            channel.abort()
            self._count("broken off")
            await self._check_new_connection()
            return None
        good = self._valid_request()
        channel.write(mutant.data + framed(good[1], good[2], good[0]))
        try:
            async with asyncio.timeout(PIPELINED_TIMEOUT_S):
                kept = await self._read_until(channel, good, mutant)
        except TimeoutError:
            channel.abort()
            self._count("kept waiting")
            await self._check_new_connection()
            return None
        if kept:
            return channel
        channel.abort()
        self._count("closed")
        await self._check_new_connection()
        return None

    async def _read_until(self, channel: Channel, good: tuple[int, Request, int], mutant: Mutant) -> bool:
        """Read responses up to that of the valid request. Return False if the connection closes first."""
        answered = False
        while True:
            reply = await channel.read()
            if reply is None:
                return False
            if struct.unpack_from(">i", reply)[0] == good[0]:
                check_valid_response(reply, good)
                if not answered:
                    self._count("no reply")
                return True
            if answered:
                raise Defect(f"a second reply: {reply[:200].hex()}")
            answered = True
            self._count("answered")
            self._learn(check_reply(reply, mutant.frame))

    async def _check_new_connection(self) -> None:
        good = self._valid_request()
        try:
            async with asyncio.timeout(RESPONSE_TIMEOUT_S):
                channel = await Channel.open(self._address)
                channel.write(framed(good[1], good[2], good[0]))
                reply = await channel.read()
        except (TimeoutError, OSError) as error:
            raise Defect(f"no response to a valid request within {RESPONSE_TIMEOUT_S:.0f} s: {error!r}") from error
        if reply is None:
            raise Defect("the broker closed the connection of a valid request")
        check_valid_response(reply, good)
        channel.abort()

    def _count(self, outcome: str) -> None:
        self.tally.outcomes[outcome] += 1

    def _learn(self, response: Any) -> None:
        """Remember member IDs from responses, so that later requests pass the membership checks."""
        member_id = getattr(response, "member_id", None)
        if member_id:
            self._plausible.members.append(member_id)
            del self._plausible.members[:-20]

    # Setup

    async def _prepare(self) -> None:
        await asyncio.to_thread(make_bombs)  # Building one on demand would block the loop and make responses look late.
        await self._ask(
            CreateTopicsRequest(
                topics=[
                    CreateTopicsRequest.Topic(
                        name=name,
                        num_partitions=2,
                        replication_factor=1,
                        assignments=[],
                        configs=[CreateTopicsRequest.Topic.Config(name=k, value=v) for k, v in configs.items()],
                    )
                    for name, configs in TOPICS.items()
                ],
                timeout_ms=5000,
            ),
            7,
        )
        response = await self._ask(MetadataRequest(topics=None, allow_auto_topic_creation=False), 12)
        self._topic_ids[:] = [
            topic.topic_id for topic in response.topics if topic.name in TOPICS and topic.name != STEADY
        ]
        if len(self._topic_ids) < len(TOPICS) - 1:
            raise Defect(f"only {len(self._topic_ids)} topics exist")

    async def _sweep(self) -> None:
        """Delete the topics that mutated requests created, and recreate those that they deleted."""
        response = await self._ask(MetadataRequest(topics=None, allow_auto_topic_creation=False), 12)
        doomed = [t.name for t in response.topics if t.name not in TOPICS and not t.is_internal]
        if doomed:
            topics = [DeleteTopicsRequest.Topic(name=name, topic_id=ZERO_UUID) for name in doomed]
            await self._ask(DeleteTopicsRequest(topics=topics, timeout_ms=10_000), 6)
        await self._prepare()

    async def _ask(self, request: Request, version: int) -> Any:
        channel = await Channel.open(self._address)
        self._good_id += 1
        channel.write(framed(request, version, self._good_id))
        asking: Awaitable[bytes | None] = channel.read()
        async with asyncio.timeout(RESPONSE_TIMEOUT_S):
            reply = await asking
        channel.abort()
        if reply is None:
            raise Defect(f"no response to {type(request).__name__}")
        return decode_response(reply, type(request).KEY, version)[1]


def framed(request: Request, version: int, correlation_id: int, client_id: str | None = "good") -> bytes:
    """Encode a request with its size prefix."""
    return b"".join(map(bytes, encode_request(type(request).KEY, version, correlation_id, client_id, request)))


def check_valid_response(reply: bytes, good: tuple[int, Request, int]) -> None:
    """Raise Defect unless `reply` is a successful response to the valid request."""
    correlation_id, request, version = good
    answered_id, response = decode_response(reply, type(request).KEY, version)
    answer: Any = response
    if answered_id != correlation_id:
        raise Defect(f"expected correlation ID {correlation_id}, received {answered_id}")
    match request:
        case ProduceRequest():
            error = answer.responses[0].partition_responses[0].error_code
        case MetadataRequest():
            error = answer.topics[0].error_code or (0 if len(answer.topics[0].partitions) >= 2 else -1)
        case _:
            error = answer.error_code
    if error:
        raise Defect(f"a valid {type(request).__name__} failed with error {error}")


def check_reply(reply: bytes, frame: bytes) -> Any:
    """Decode the response to a mutated frame. Raise Defect if it does not match the request's API and version."""
    key, version, correlation_id = struct.unpack_from(">hhi", frame)
    if struct.unpack_from(">i", reply)[0] != correlation_id:
        raise Defect(f"the reply has another correlation id: {reply[:100].hex()}")
    if key == ApiKey.API_VERSIONS and version not in request_class(ApiKey.API_VERSIONS).VERSIONS:
        return ApiVersionsResponse.decode(reply[4:], 0)
    try:
        return decode_response(reply, ApiKey(key), version)[1]
    except (ProtocolError, LookupError, ValueError) as error:
        raise Defect(f"{ApiKey(key).name} {version} was answered with {reply[:1000].hex()}: {error}") from error


def unregisters(frame: bytes, node_id: int) -> bool:
    """Return whether the frame is a valid UnregisterBroker request for this node."""
    if not frame.startswith(int(ApiKey.UNREGISTER_BROKER).to_bytes(2)):
        return False
    try:
        header, body = decode_request_header(frame)
        request = UnregisterBrokerRequest.decode(body, header.request_api_version)
    except ProtocolError:
        return False
    return request.broker_id == node_id


def describe(mutant: Mutant) -> str:
    """Return the decoded request, if it decodes, and its bytes in hexadecimal."""
    try:
        header, body = decode_request_header(mutant.frame)
        key, version = ApiKey(header.request_api_key), header.request_api_version
        shown = f"{key.name} {version}: {request_class(key).decode(body, version)!r}"
    except (ProtocolError, LookupError, ValueError) as error:
        shown = repr(error)
    return f"{shown[:700]} {mutant.data[:400].hex()}"


def rss_bytes(pid: int) -> int:
    """Return the resident set size of a process."""
    for line in Path(f"/proc/{pid}/status").read_text().splitlines():
        if line.startswith("VmRSS:"):
            return int(line.split()[1]) << 10
    raise Defect(f"process {pid} has exited")


def open_files(pid: int) -> int:
    """Return the number of open file descriptors of a process."""
    return len(list(Path(f"/proc/{pid}/fd").iterdir()))


class ControllerFuzzer(Fuzzer):
    """A fuzzer for a controller listener, which needs no topics."""

    def _valid_request(self) -> tuple[int, Request, int]:
        self._good_id += 1
        return self._good_id, ApiVersionsRequest(), 0

    async def _prepare(self) -> None:
        """Create no topics."""

    async def _sweep(self) -> None:
        """Delete no topics."""


def fuzz_controller(frames: int, seed: int) -> FuzzStats:
    """Fuzz the controller listener of one of three nodes, then check that the cluster still works."""
    with Cluster(brokers=3, config={"group.initial.rebalance.delay.ms": "0"}) as cluster:
        broker = cluster.broker
        address = (broker.host, cluster._plan.nodes[0].controller_port)
        fuzzer = ControllerFuzzer(seed, address, broker.pid, controller_table())
        drive(fuzzer, frames, seed, broker)
        topic = cluster.kafka.topic(partitions=3, replication_factor=3)
        cluster.kafka.produce(topic, b"still here")
    return fuzzer.tally


def fuzz(frames: int, seed: int, data: Path) -> FuzzStats:
    """Fuzz a new broker with the data directory `data`. Raise Defect on a failure."""
    config = {"group.initial.rebalance.delay.ms": "0", "log.retention.check.interval.ms": "2000"}
    with Cluster(data=data, config=config) as cluster:
        broker = cluster.broker
        fuzzer = Fuzzer(seed, (broker.host, broker.port), broker.pid)
        with noisy_clients([f"{broker.host}:{broker.port}"], STEADY, seed):
            drive(fuzzer, frames, seed, broker)
    return fuzzer.tally


def drive(fuzzer: Fuzzer, frames: int, seed: int, broker: BrokerHandle) -> None:
    """Run the fuzzer, then check the broker's log, memory and file descriptors."""
    log = Path(broker.process.log_file)
    files = open_files(broker.pid)
    try:
        asyncio.run(fuzzer.run(frames))
    except* (Defect, OSError) as errors:
        raise Defect(f"seed {seed}: {errors.exceptions[0]}\n{fuzzer.tally}\n{log.read_text()[-6000:]}") from errors
    if not broker.is_running:
        raise Defect(f"seed {seed}: the broker exited:\n{log.read_text()[-6000:]}")
    fuzzer.tally.files_left = _settled(broker.pid, files) - files
    _check_resources(fuzzer.tally, log.read_text(), seed)


def _settled(pid: int, at_most: int) -> int:
    """Wait for the broker to close the run's connections, and return its number of open file descriptors."""
    deadline = time.monotonic() + 10
    while open_files(pid) > at_most and time.monotonic() < deadline:
        time.sleep(0.05)
    return open_files(pid)


def _check_resources(tally: FuzzStats, log: str, seed: int) -> None:
    tally.log_bytes = len(log)
    if "Traceback" in log:
        raise Defect(f"seed {seed}: a traceback in the log\n{tally}\n{log[log.index('Traceback') - 2000 :][:6000]}")
    if tally.log_bytes > MAX_LOG_BYTES:
        raise Defect(f"seed {seed}: {tally.log_bytes} bytes of log\n{tally}\n{log[-3000:]}")
    if tally.rss_after - tally.rss_before > MAX_GROWTH_BYTES:
        raise Defect(f"seed {seed}: memory grew too much\n{tally}")
    if tally.files_left > MAX_FILES_LEFT:
        raise Defect(f"seed {seed}: {tally.files_left} more files are open than before\n{tally}")
    if tally.reached * 2 < tally.sent:
        raise Defect(f"seed {seed}: less than half reached a decoder\n{tally}")
