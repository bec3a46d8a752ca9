"""AddOffsetsToTxn, versions 0–4: add a group's `__consumer_offsets` partition to a transaction (KIP-98).

Only producers that use transaction version 1 or older send this request. With version 2, the group coordinator adds the
partition during the offset commit (KIP-890).
"""

from __future__ import annotations

from collections.abc import Awaitable, Mapping
from typing import TYPE_CHECKING

from blumfeld.broker.produce.fencing_errors import for_older_clients
from blumfeld.protocol.internal_topics import OFFSETS_TOPIC
from blumfeld.protocol.messages.add_offsets_to_txn import AddOffsetsToTxnRequest, AddOffsetsToTxnResponse

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context, Reply
    from blumfeld.coordinator.txn.markers import TopicPartition
    from blumfeld.protocol.errors import ErrorCode

FIRST_VERSION_WITH_PRODUCER_FENCED = 2
_ADD_PARTITIONS_VERSION = 3
"""The AddPartitionsToTxn version whose semantics this request uses."""


def add_offsets_to_txn(
    broker: Broker, context: Context, request: AddOffsetsToTxnRequest
) -> Reply[AddOffsetsToTxnResponse]:
    """Add the group's `__consumer_offsets` partition to the producer's transaction."""
    reply = broker.transactions.add_partitions(
        request.transactional_id,
        request.producer_id,
        request.producer_epoch,
        [(OFFSETS_TOPIC, broker.groups.partition_for(request.group_id))],
        verify_only=False,
        version=_ADD_PARTITIONS_VERSION,
    )
    if isinstance(reply, Mapping):
        return _response(reply, context.api_version)
    return _await_reply(reply, context.api_version)


async def _await_reply(reply: Awaitable[Mapping[TopicPartition, ErrorCode]], version: int) -> AddOffsetsToTxnResponse:
    return _response(await reply, version)


def _response(errors: Mapping[TopicPartition, ErrorCode], version: int) -> AddOffsetsToTxnResponse:
    (error,) = errors.values()
    return AddOffsetsToTxnResponse(
        error_code=error if version >= FIRST_VERSION_WITH_PRODUCER_FENCED else for_older_clients(error)
    )
