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
from tests.raw import Closed, Raw, framed

CONNECTIONS = 4
QUESTIONS = 300
PAUSE_S = 0.2
TIMEOUT_S = 2.0
MUCH = 64 << 20


@contextmanager
def heavy_neighbours(addresses: Sequence[str], topic: str, seed: int = 0, pause_s: float = PAUSE_S) -> Iterator[None]:
    """Run clients in the background that pipeline hundreds of Metadata or Fetch requests and then disconnect.

    Each round of connections stays open for at most `pause_s` seconds.
    """
    over = threading.Event()
    thread = threading.Thread(target=_trouble, args=(addresses, topic, random.Random(seed), pause_s, over), daemon=True)
    thread.start()
    try:
        yield
    finally:
        over.set()
        thread.join()


def _trouble(
    addresses: Sequence[str], topic: str, chance: random.Random, pause_s: float, over: threading.Event
) -> None:
    partition = FetchRequest.Topic.Partition(partition=0, fetch_offset=0, partition_max_bytes=MUCH)
    wanted = FetchRequest.Topic(topic=topic, partitions=[partition])
    records = FetchRequest(max_wait_ms=100, min_bytes=1, max_bytes=MUCH, topics=[wanted], forgotten_topics_data=[])
    questions = (framed(MetadataRequest(topics=None, allow_auto_topic_creation=False), 12, 1), framed(records, 11, 1))
    while not over.is_set():
        standing: list[Raw] = []
        for _ in range(CONNECTIONS):
            with suppress(OSError, Closed):
                standing.append(Raw(chance.choice(addresses), TIMEOUT_S))
                standing[-1].send(chance.choice(questions) * QUESTIONS)
        over.wait(chance.random() * pause_s)
        for connection in standing:
            connection.close()
