"""Simulates noisy clients that request large responses and leave most of them unread.

One thread holds a few connections at a time. It ignores connection errors and reconnects.
"""

from __future__ import annotations

import random
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress

from blumfeld.protocol.messages.fetch import FetchRequest
from blumfeld.protocol.messages.metadata import MetadataRequest
from tests.helpers.raw import Closed, Raw, framed

CONNECTIONS = 4
PIPELINED_REQUESTS = 300
PAUSE_S = 0.2
TIMEOUT_S = 2.0
MAX_FETCH_BYTES = 64 << 20


@contextmanager
def noisy_clients(addresses: Sequence[str], topic: str, seed: int = 0, pause_s: float = PAUSE_S) -> Iterator[None]:
    """Run clients in the background that pipeline hundreds of Metadata or Fetch requests and then disconnect.

    Each round of connections stays open for at most `pause_s` seconds.
    """
    stopped = threading.Event()
    thread = threading.Thread(
        target=_send_requests, args=(addresses, topic, random.Random(seed), pause_s, stopped), daemon=True
    )
    thread.start()
    try:
        yield
    finally:
        stopped.set()
        thread.join()


def _send_requests(
    addresses: Sequence[str], topic: str, rng: random.Random, pause_s: float, stopped: threading.Event
) -> None:
    partition = FetchRequest.Topic.Partition(partition=0, fetch_offset=0, partition_max_bytes=MAX_FETCH_BYTES)
    fetch_topic = FetchRequest.Topic(topic=topic, partitions=[partition])
    records = FetchRequest(
        max_wait_ms=100, min_bytes=1, max_bytes=MAX_FETCH_BYTES, topics=[fetch_topic], forgotten_topics_data=[]
    )
    requests = (framed(MetadataRequest(topics=None, allow_auto_topic_creation=False), 12, 1), framed(records, 11, 1))
    while not stopped.is_set():
        connections: list[Raw] = []
        for _ in range(CONNECTIONS):
            with suppress(OSError, Closed):
                connections.append(Raw(rng.choice(addresses), TIMEOUT_S))
                connections[-1].send(rng.choice(requests) * PIPELINED_REQUESTS)
        stopped.wait(rng.random() * pause_s)
        for connection in connections:
            connection.close()
