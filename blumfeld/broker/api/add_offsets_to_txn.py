"""AddOffsetsToTxn 0–4: a group's offsets will be committed with a transaction (KIP-98).

It adds the group's partition of `__consumer_offsets`. Only clients whose epoch lasts ask for it: for the others the
group's coordinator does that when they commit (KIP-890).
"""

from __future__ import annotations

from collections.abc import Awaitable, Mapping
from typing import TYPE_CHECKING

from blumfeld.broker.produce.fencing_errors import for_older_clients
from blumfeld.coordinator.group.group_coordinator import OFFSETS_TOPIC
from blumfeld.protocol.messages.add_offsets_to_txn import AddOffsetsToTxnRequest, AddOffsetsToTxnResponse

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context, Reply
    from blumfeld.coordinator.txn.markers import TopicPartition
    from blumfeld.protocol.errors import ErrorCode

FIRST_FENCED = 2
_LIKE_VERSION = 3
"""Of AddPartitionsToTxn."""


def add_offsets_to_txn(
    broker: Broker, context: Context, request: AddOffsetsToTxnRequest
) -> Reply[AddOffsetsToTxnResponse]:
    """Answer when the partition takes part."""
    reply = broker.transactions.add_partitions(
        request.transactional_id,
        request.producer_id,
        request.producer_epoch,
        [(OFFSETS_TOPIC, broker.groups.partition_for(request.group_id))],
        verify_only=False,
        version=_LIKE_VERSION,
    )
    if isinstance(reply, Mapping):
        return _response(reply, context.api_version)
    return _later(reply, context.api_version)


async def _later(reply: Awaitable[Mapping[TopicPartition, ErrorCode]], version: int) -> AddOffsetsToTxnResponse:
    return _response(await reply, version)


def _response(errors: Mapping[TopicPartition, ErrorCode], version: int) -> AddOffsetsToTxnResponse:
    (error,) = errors.values()
    return AddOffsetsToTxnResponse(error_code=error if version >= FIRST_FENCED else for_older_clients(error))
