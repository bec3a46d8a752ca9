"""StreamsGroupTopologyDescriptionUpdate, version 0: reject a topology description (KIP-1331).

Apache Kafka stores descriptions only through a Java plugin. Like a Kafka broker without that plugin, this broker
advertises the API, never asks a member for a description, and rejects any that is sent.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.streams_group_topology_description_update import (
    StreamsGroupTopologyDescriptionUpdateRequest,
    StreamsGroupTopologyDescriptionUpdateResponse,
)

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context


def streams_group_topology_description_update(
    broker: Broker, context: Context, request: StreamsGroupTopologyDescriptionUpdateRequest
) -> StreamsGroupTopologyDescriptionUpdateResponse:
    """Respond with UNSUPPORTED_VERSION."""
    del broker, context, request
    return StreamsGroupTopologyDescriptionUpdateResponse(
        error_code=ErrorCode.UNSUPPORTED_VERSION,
        error_message="This broker does not store topology descriptions, because that requires a Java plugin.",
    )
