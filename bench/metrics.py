"""Measures the CPU overhead of metrics per produce request, in microseconds.

Run it with `python -m bench metrics`. It feeds requests to an in-process, in-memory broker through a connection without
a socket, and discards the responses. Rounds with and without metrics alternate, so that machine noise affects both
alike.
"""

from __future__ import annotations

import argparse
import asyncio
import statistics
import time
from typing import Any

from bench.figures import MISSED, at_most
from blumfeld.broker.api_table import SERVED
from blumfeld.broker.dispatch import Dispatcher
from blumfeld.broker.middleware.chain import Layer
from blumfeld.broker.middleware.request_metrics import RequestMetrics, RequestStats
from blumfeld.broker.middleware.topic_metrics import Meter
from blumfeld.broker.network.connection import Connection
from blumfeld.config.kafka_config import load
from blumfeld.launch.node_process import interpreter
from blumfeld.node.plan import Plan
from blumfeld.node.server import Node
from blumfeld.protocol.frame import encode_request
from blumfeld.protocol.messages.create_topics import CreateTopicsRequest
from blumfeld.protocol.messages.produce import ProduceRequest
from blumfeld.protocol.records import Record, build_batch
from blumfeld.protocol.schema import Request

TOPIC = "bench"
REQUESTS_PER_ITERATION = 10
"""The number of requests per event loop iteration."""


class _NullTransport:
    """A transport that discards all writes."""

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return ("127.0.0.1", 1) if name.endswith("name") else default

    def is_closing(self) -> bool:
        return False

    def writelines(self, parts: list[Any]) -> None:
        assert parts

    def __getattr__(self, name: str) -> Any:
        return lambda *_, **__: None


def _frame(request: Request, version: int) -> bytes:
    return b"".join(map(bytes, encode_request(type(request).KEY, version, 1, "bench", request)))


def _feed(connection: Connection, frame: bytes) -> None:
    connection.get_buffer(-1)[: len(frame)] = frame
    connection.buffer_updated(len(frame))


async def _round(connection: Connection, frame: bytes, requests: int) -> float:
    """Process `requests` requests and return the CPU seconds used."""
    since = time.process_time()
    for _ in range(requests // REQUESTS_PER_ITERATION):
        for _ in range(REQUESTS_PER_ITERATION):
            _feed(connection, frame)
        await asyncio.sleep(0)
        while connection.is_waiting:  # The scheduler may have queued the connection.
            await asyncio.sleep(0)
    return time.process_time() - since


async def measure(rounds: int, requests: int) -> tuple[float, float]:
    """Return the microseconds per request without metrics, and the additional microseconds with them."""
    plan = Plan.create(profile="test")
    node = Node(plan, 1, load(profile="test", planned=plan.properties(1)), print)
    await node.start()
    try:
        assert node.broker is not None
        broker, listener = node.broker.broker, node.broker.serving[0]
        connection = Connection(listener)
        connection.connection_made(_NullTransport())  # type: ignore[arg-type]
        wanted = CreateTopicsRequest.Topic(
            name=TOPIC, num_partitions=1, replication_factor=1, assignments=[], configs=[]
        )
        _feed(connection, _frame(CreateTopicsRequest(topics=[wanted], timeout_ms=5000), 5))
        while not broker.replicas.partitions_of(TOPIC):
            await asyncio.sleep(0.01)
        batch = build_batch([Record(0, 0, None, b"x" * 100)])
        data = ProduceRequest.Topic(name=TOPIC, partition_data=[ProduceRequest.Topic.Partition(index=0, records=batch)])
        frame = _frame(ProduceRequest(acks=1, timeout_ms=1000, topic_data=[data]), 9)
        counted = RequestStats(broker.env.clock.monotonic)
        meter = Meter(lambda: broker.image.topics, counted)
        metered = Dispatcher(broker, SERVED)
        metered.set_middleware(Layer.METRICS, RequestMetrics(counted))
        kinds = ((None, Dispatcher(broker, SERVED)), (meter, metered))
        interpreter.resume()
        bare, more = [], []
        for number in range(rounds):
            spent = {}
            for kind in kinds if number % 2 else reversed(kinds):
                broker.meter, listener.dispatcher = kind
                spent[kind[0]] = await _round(connection, frame, requests)
            if number:  # The first round imports and compiles.
                bare.append(spent[None])
                more.append(spent[meter] - spent[None])
        assert dict(meter.by_topic()[0])[TOPIC].messages_in == rounds * requests
        connection.connection_lost(None)
        return tuple(statistics.median(seconds) / requests * 1e6 for seconds in (bare, more))  # type: ignore[return-value]
    finally:
        await node.stop()


def main(arguments: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="bench metrics", description=__doc__)
    parser.add_argument("--rounds", type=int, default=200)
    parser.add_argument("--requests", type=int, default=1000, help="Number of requests per round")
    options = parser.parse_args(arguments)
    bare, more = asyncio.run(measure(options.rounds, options.requests))
    goal = at_most(2.0)
    verdict = goal.evaluate(more, None)
    print(f"produce request, without metrics {bare:8.2f} µs of CPU")
    print(f"additional cost with metrics     {more:8.2f} µs of CPU   must be {goal}: {verdict}")
    return int(verdict == MISSED)
