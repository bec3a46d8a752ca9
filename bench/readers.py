"""Runs many idle consumers in a separate process, each long-polling the end of one partition.

They use Apache Kafka's default maximum wait of 500 ms and follow leader changes. To approximate remote clients, the
process runs at the lowest priority that the system allows.
"""

from __future__ import annotations

import asyncio
import multiprocessing
import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING

from blumfeld.client.cluster import ClusterClient
from blumfeld.client.errors import ClientError
from blumfeld.env.environment import Env
from blumfeld.launch.node_process.open_files import raise_open_files
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.fetch import FetchRequest, FetchResponse
from blumfeld.rpc.node_client import NodeConnectionError

if TYPE_CHECKING:
    from multiprocessing.synchronize import Event

WAIT_MS = 500
MAX_BYTES = 1 << 20
RETRY_BACKOFF_S = 0.1
READY_S = 120.0


@contextmanager
def reading(servers: str, partitions: Sequence[tuple[str, int]]) -> Iterator[None]:
    """Run one consumer at the end of each partition during the block, which starts once all are fetching."""
    context = multiprocessing.get_context("spawn")
    ready = context.Event()
    process = context.Process(target=_run, args=(servers, partitions, ready), daemon=True)
    process.start()
    try:
        assert ready.wait(READY_S), "timed out waiting for the consumers to start fetching"
        yield
    finally:
        process.kill()
        process.join()


def _run(servers: str, partitions: Sequence[tuple[str, int]], ready: Event) -> None:
    raise_open_files()
    os.setsid()
    with suppress(OSError):  # Linux divides CPU time among sessions first.
        Path("/proc/self/autogroup").write_text("19")
    asyncio.run(_read_all(servers.split(","), partitions, ready))


async def _read_all(servers: list[str], partitions: Sequence[tuple[str, int]], ready: Event) -> None:
    readers = []
    for number, (topic, index) in enumerate(partitions):
        first = number % len(servers)
        readers.append(Reader(",".join(servers[first:] + servers[:first]), topic, index))
    async with asyncio.TaskGroup() as group:
        for reader in readers:
            group.create_task(reader.run())
        for reader in readers:
            await reader.arrived.wait()
        ready.set()


class Reader:
    """A consumer of one partition. `arrived` is set once it has reached the end of the log."""

    def __init__(self, servers: str, topic: str, index: int) -> None:
        self._client = ClusterClient(Env.real(), servers, client_id="reader")
        self._topic = topic
        self._index = index
        self._offset = -1
        self.arrived = asyncio.Event()

    async def run(self) -> None:
        """Fetch until cancelled."""
        while True:
            try:
                topic = await self._client.topic(self._topic, leading=(self._index,))
                (leader,) = [p.leader_id for p in topic.partitions if p.partition_index == self._index]
                while await self._read(leader, topic.topic_id):
                    pass
            except (NodeConnectionError, ClientError):
                pass
            await asyncio.sleep(RETRY_BACKOFF_S)

    async def _read(self, leader: int, topic_id: bytes) -> bool:
        """Send one Fetch request, and return whether it succeeded."""
        request = FetchRequest(
            max_wait_ms=WAIT_MS if self._offset >= 0 else 0,
            min_bytes=1,
            topics=[
                FetchRequest.Topic(
                    topic=self._topic,
                    topic_id=topic_id,
                    partitions=[
                        FetchRequest.Topic.Partition(
                            partition=self._index,
                            fetch_offset=max(self._offset, 0),
                            partition_max_bytes=MAX_BYTES if self._offset >= 0 else 0,
                        )
                    ],
                )
            ],
        )
        response: FetchResponse = await self._client.broker(leader, request)
        answer = response.responses[0].partitions[0]
        if answer.error_code != ErrorCode.NONE:
            return False
        if self._offset >= 0:
            self.arrived.set()
        self._offset = answer.high_watermark  # Skip the existing records.
        return True
