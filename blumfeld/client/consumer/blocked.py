"""Read the committed records that read_committed consumers cannot see because an earlier transaction is still open."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from blumfeld.client.consumer.consumer import LATEST, Consumed, Consumer
from blumfeld.client.consumer.scan import Scan, describe_topic
from blumfeld.client.consumer.transaction_outcomes import Outcome

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient

PAGE_RECORDS: Final = 10_000


async def blocked_records(cluster: ClusterClient, topic: str) -> list[Consumed]:
    """Return the committed records of a topic between the last stable offsets and the high watermarks."""

    async def attempt() -> list[Consumed]:
        # The high watermarks are read first, so that the range is empty unless a transaction is open.
        described = await describe_topic(cluster, topic)
        positions = await Consumer(cluster, read_committed=True).offsets(topic, None, LATEST)
        found: list[Consumed] = []
        async with Scan(cluster, described, lambda record: record, only=Outcome.COMMITTED) as scan:
            while any(positions[partition] < extent.end for partition, extent in described.extents.items()):
                page = await scan.next_page(positions, PAGE_RECORDS, 0)
                found += page.found
                positions = page.positions
        return found

    return await cluster.retry(attempt)
