"""Make a consumer refresh its metadata if it keeps asking for the offsets of a partition that a test has deleted.

An evicted aiokafka consumer assigns partitions from its cached metadata, unless a fetch has reported the deletion
before the rejoin. It then repeats a ListOffsets request that fails, and fetches no other partition from that broker
meanwhile. No ListOffsets error makes it refresh its metadata, but a closed connection does.

Invariant: a connection is closed only if it was open at the last removal, and repeats such a request without a Metadata
request in between. Clients that report their software (KIP-511), which aiokafka does not, are never disconnected.
"""

from __future__ import annotations

from collections.abc import Set as AbstractSet
from typing import TYPE_CHECKING, Any

from blumfeld.protocol.errors import ProtocolError

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context
    from blumfeld.broker.request_types import Handler
    from blumfeld.protocol.messages.list_offsets import ListOffsetsRequest
    from blumfeld.protocol.messages.metadata import MetadataRequest


class StaleMetadata:
    """The connections whose clients may still know the partitions that a test has deleted."""

    def __init__(self) -> None:
        self._watched: AbstractSet[int] = frozenset()
        self._rejected: set[int] = set()
        """The connections whose last ListOffsets request named a missing partition, with no Metadata request since."""

    def watch(self, connections: AbstractSet[int]) -> None:
        """Follow these connections instead of the previous ones."""
        self._watched, self._rejected = connections, set()

    def metadata(self, handler: Handler, broker: Broker, context: Context, request: MetadataRequest) -> Any:
        """Handle a Metadata request."""
        self._rejected.discard(context.connection_id)
        return handler(broker, context, request)

    def list_offsets(self, handler: Handler, broker: Broker, context: Context, request: ListOffsetsRequest) -> Any:
        """Handle a ListOffsets request.

        Raises:
            ProtocolError: If the connection must be closed.
        """
        connection = context.connection_id
        if connection in self._watched and not context.peer.client_information.software:
            missing = _missing_partition(broker, request)
            if missing is None:
                self._rejected.discard(connection)
            elif connection in self._rejected:
                raise ProtocolError(
                    f"the client keeps asking for the offsets of {missing}, which does not exist after the cleanup "
                    "of a test. It refreshes its metadata when it reconnects"
                )
            else:
                self._rejected.add(connection)
        return handler(broker, context, request)


def _missing_partition(broker: Broker, request: ListOffsetsRequest) -> str | None:
    """Return the name of the first requested partition that does not exist, or None if all exist."""
    for topic in request.topics:
        known = broker.image.topics.get(topic.name)
        for partition in topic.partitions:
            if known is None or partition.partition_index not in known.partitions:
                return f"{topic.name}-{partition.partition_index}"
    return None
