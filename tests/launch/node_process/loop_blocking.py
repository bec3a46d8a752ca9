"""Measures how long callbacks block the event loop of a node."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from typing import Any

from bench.neighbour_workloads import GROUP
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.create_topics import CreateTopicsRequest
from blumfeld.protocol.messages.find_coordinator import FindCoordinatorRequest
from blumfeld.protocol.messages.produce import ProduceRequest
from blumfeld.protocol.records import Record, build_batch
from tests.helpers.raw import Raw
from tests.helpers.waiting import wait_until

MAX_BLOCKED_MS = 15
TRIES = 4
TIMEOUT_S = 120
TOPIC = "wide"


class CallbackMonitor:
    """A monitor that records the event loop callback with the highest CPU time, in milliseconds."""

    def __init__(self) -> None:
        self.longest = (0.0, "")

    async def slowest_callback(self, ask: Callable[..., Any], *arguments: Any) -> tuple[float, str]:
        """Run the call and return its slowest callback. Retry while over the limit, as noise only adds time."""
        found = []
        for _ in range(TRIES):
            self.longest = (0.0, "")
            await asyncio.to_thread(ask, *arguments)
            found.append(self.longest)
            if found[-1][0] < MAX_BLOCKED_MS:
                break
        return min(found)

    def timed(self, run: Callable[[Any], None]) -> Callable[[Any], None]:
        def run_timed(handle: Any) -> None:
            since = time.thread_time()
            run(handle)
            self.longest = max(self.longest, ((time.thread_time() - since) * 1000, repr(handle)))

        return run_timed


def create(raw: Raw, partitions: int) -> None:
    wanted = CreateTopicsRequest.Topic(
        name=TOPIC, num_partitions=partitions, replication_factor=1, assignments=[], configs=[]
    )
    response = raw.ask(CreateTopicsRequest(topics=[wanted], timeout_ms=TIMEOUT_S * 1000), 5)
    assert response.topics[0].error_code == ErrorCode.NONE


def produce(raw: Raw, partitions: int) -> None:
    batch = build_batch([Record(0, int(time.time() * 1000), None, b"value")])
    data = [ProduceRequest.Topic.Partition(index=index, records=batch) for index in range(partitions)]
    wanted = [ProduceRequest.Topic(name=TOPIC, partition_data=data)]

    def is_accepted() -> bool:
        (response,) = raw.ask(ProduceRequest(acks=1, timeout_ms=1000, topic_data=wanted), 9).responses
        return not any(partition.error_code for partition in response.partition_responses)

    wait_until(is_accepted, "every partition has a leader and accepts the record", timeout_s=TIMEOUT_S)


def find_coordinator(raw: Raw) -> None:
    wait_until(lambda: not raw.ask(FindCoordinatorRequest(key=GROUP), 2).error_code)
