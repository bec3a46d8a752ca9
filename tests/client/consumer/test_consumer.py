"""Filtering of aborted records and position tracking across fetch boundaries."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from blumfeld.client.cluster import ClusterClient
from blumfeld.client.consumer.consumer import Consumer, _decode_records
from blumfeld.client.producing import Message, Producer
from blumfeld.protocol.records import Record, build_batch
from blumfeld.testing.simulation import SimulatedCluster, Universe


def log(batches: Sequence[tuple[int, str]]) -> list[bytes]:
    """Build one-record batches from (producer ID, value) pairs. The values `commit` and `abort` become markers."""
    return [
        build_batch(
            [Record(offset, 0, None, value.encode())],
            base_offset=offset,
            producer_id=producer,
            producer_epoch=0,
            base_sequence=-1,
            transactional=True,
            control=value in ("commit", "abort"),
        )
        for offset, (producer, value) in enumerate(batches)
    ]


@pytest.mark.parametrize("fetched_at_once", [1, 2, 3, 8])
def test_only_aborted_records_are_skipped(fetched_at_once: int) -> None:
    batches = log([(1, "a"), (2, "b"), (1, "abort"), (1, "c"), (2, "d"), (1, "commit"), (2, "abort"), (2, "e")])
    transactions = [(1, 0, 2), (2, 1, 6)]  # producer ID, first offset, last offset
    read, position = [], 0
    while position < len(batches):
        end = min(position + fetched_at_once, len(batches))
        aborted = {(who, first) for who, first, last in transactions if first < end and last >= position}
        records, position = _decode_records("t", 0, b"".join(batches[position:end]), position, aborted)
        read += [record.value for record in records]
    assert read == [b"c", b"e"]


def test_resumed_consumer_misses_no_records() -> None:
    universe = Universe(1)
    cluster = SimulatedCluster(universe)
    read: list[bytes | None] = []

    async def main() -> None:
        await cluster.start()
        client = ClusterClient(universe.host("world").env(), cluster.bootstrap_servers)
        await Producer(client).send("t", [Message(b"%d" % number) for number in range(5)], now_ms=1)
        positions = {0: 0}
        for end in (2, 5):  # a single fetch returns all five records
            read.extend([record.value async for record in Consumer(client).records("t", positions, stop_at={0: end})])
            assert positions == {0: end}
        await client.close()

    universe.run(main())
    universe.close()
    assert read == [b"0", b"1", b"2", b"3", b"4"]
