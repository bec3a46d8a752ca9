"""CreatePartitions, versions 0–3: increase the partition counts of topics (KIP-195).

Unlike Apache Kafka, the broker waits a limited time for its metadata to show the new partitions' leaders before it
responds.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from blumfeld.broker.forwarding import forward, forward_timeout_ms
from blumfeld.broker.metadata.auto_topic_creation import have_leaders
from blumfeld.broker.metadata.published_image import wait_for_metadata
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.create_partitions import CreatePartitionsRequest, CreatePartitionsResponse

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context
    from blumfeld.cluster.metadata.image import MetadataImage

MAX_METADATA_WAIT_MS: Final = 5_000


async def create_partitions(
    broker: Broker, context: Context, request: CreatePartitionsRequest
) -> CreatePartitionsResponse:
    """Forward the request to the controller and wait until this broker's metadata has the new partitions."""
    response = await forward(broker, context, request, request.timeout_ms)
    grown = {result.name for result in response.results if result.error_code == ErrorCode.NONE}
    counts = {topic.name: topic.count for topic in request.topics if topic.name in grown}

    def have_arrived(image: MetadataImage) -> bool:
        return have_leaders(image, list(counts)) and all(
            image.topics.partition_by_name(name, count - 1) is not None for name, count in counts.items()
        )

    if counts and not request.validate_only:
        await wait_for_metadata(
            broker, have_arrived, min(forward_timeout_ms(broker, request.timeout_ms), MAX_METADATA_WAIT_MS)
        )
    return response
