"""Measures how much memory a broker keeps after it has created and deleted many partitions, as a test suite does.

Each round creates a topic of 100 partitions, writes ten keyed records and deletes it. The figure is the growth of
the broker's resident memory from the idle broker to a few seconds after the last deletion.
"""

from __future__ import annotations

import argparse
import asyncio
import time
from pathlib import Path
from tempfile import TemporaryDirectory

from bench.figures import Figures, at_most
from bench.first_ack import seconds_to_first_ack
from bench.options import add_common
from bench.peers import OURS
from bench.peers.ours import BlumfeldPeer
from bench.peers.processes import resident_mib
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.producing import Message, Producer
from blumfeld.env.environment import Env

SETTLE_S = 3.0
PARTITIONS_PER_TOPIC = 100
RECORDS_PER_TOPIC = 10


def measure(partitions: int, checkout: Path | None = None) -> Figures:
    """Measure a broker that keeps its data in memory, and one that keeps it on disk."""
    figures = Figures([OURS])
    for storage, in_memory in (("in memory", True), ("on disk", False)):
        with (
            TemporaryDirectory(prefix="bench-") as root,
            BlumfeldPeer(Path(root) / "peer", in_memory=in_memory, checkout=checkout) as peer,
        ):
            seconds_to_first_ack(peer)
            time.sleep(SETTLE_S)
            idle = resident_mib(peer.pids[0])
            asyncio.run(_churn(peer.bootstrap_servers, partitions // PARTITIONS_PER_TOPIC))
            time.sleep(SETTLE_S)
            figures.add(f"{storage}: idle RSS, MiB", OURS, idle)
            growth = resident_mib(peer.pids[0]) - idle
            figures.add(f"{storage}: growth after {partitions:,} partitions, MiB", OURS, growth, at_most(20))
    return figures


async def _churn(servers: str, topics: int) -> None:
    env = Env.real()
    client = ClusterClient(env, servers, client_id="bench", timeout_s=60)
    producer = Producer(client)
    try:
        for number in range(topics):
            name = f"test-{number}"
            await client.create_topic(name, partitions=PARTITIONS_PER_TOPIC, replication_factor=1)
            messages = [Message(b"x" * 100, key=b"%d" % key) for key in range(RECORDS_PER_TOPIC)]
            await producer.send(name, messages, now_ms=env.clock.time_ms())
            await client.delete_topic(name)
    finally:
        await client.close()


def main(arguments: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="bench topic_churn", description=__doc__)
    parser.add_argument("--partitions", type=int, default=100_000)
    parser.add_argument("--checkout", type=Path, metavar="DIR", help="Measure the code in this directory")
    add_common(parser)
    options = parser.parse_args(arguments)
    print(measure(options.partitions, options.checkout).report(with_range=options.range))
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
