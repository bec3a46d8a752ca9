"""DeleteTopics, versions 1–6: delete topics by name or, from version 6, by ID (KIP-516).

Unlike Apache Kafka, the broker waits a limited time for the topics to be removed from its metadata before it responds.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from blumfeld.broker.forwarding import forward, forward_timeout_ms
from blumfeld.broker.metadata.published_image import wait_for_metadata
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.delete_topics import DeleteTopicsRequest, DeleteTopicsResponse

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context

MAX_METADATA_WAIT_MS: Final = 5_000


async def delete_topics(broker: Broker, context: Context, request: DeleteTopicsRequest) -> DeleteTopicsResponse:
    """Forward the request to the controller and wait until the topics are gone from this broker's metadata."""
    present = broker.image.topics.ids
    response = await forward(broker, context, request, request.timeout_ms)
    deleted = {
        present[topic.name]
        for topic in response.responses
        if topic.error_code == ErrorCode.NONE and topic.name is not None and topic.name in present
    }
    wait_ms = min(forward_timeout_ms(broker, request.timeout_ms), MAX_METADATA_WAIT_MS)
    await wait_for_metadata(broker, lambda image: deleted.isdisjoint(image.topics.by_id), wait_ms)
    return response
