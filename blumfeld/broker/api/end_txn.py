"""EndTxn, versions 0–5: commit or abort a transaction (KIP-98).

The response confirms that the outcome is decided; the markers are written to the partitions afterwards. From version 5,
it also carries the producer ID and epoch for the next transaction (KIP-890).
"""

from __future__ import annotations

from collections.abc import Awaitable
from typing import TYPE_CHECKING

from blumfeld.broker.produce.fencing_errors import for_older_clients
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.end_txn import EndTxnRequest, EndTxnResponse

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context, Reply

FIRST_VERSION_WITH_PRODUCER_FENCED = 2


def end_txn(broker: Broker, context: Context, request: EndTxnRequest) -> Reply[EndTxnResponse]:
    """Ask the transaction coordinator to commit or abort the transaction."""
    reply = broker.transactions.end(request, context.api_version)
    if context.api_version >= FIRST_VERSION_WITH_PRODUCER_FENCED:
        return reply
    return _for_older_client(reply) if isinstance(reply, EndTxnResponse) else _later_for_older_client(reply)


async def _later_for_older_client(reply: Awaitable[EndTxnResponse]) -> EndTxnResponse:
    return _for_older_client(await reply)


def _for_older_client(response: EndTxnResponse) -> EndTxnResponse:
    response.error_code = for_older_clients(ErrorCode(response.error_code))
    return response
