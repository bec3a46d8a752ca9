"""EndTxn 0–5: a transaction is committed or aborted (KIP-98).

The answer says that the outcome is decided; partitions hear of it a moment later. From version 5 on it carries the
producer id and epoch of the next transaction (KIP-890).
"""

from __future__ import annotations

from collections.abc import Awaitable
from typing import TYPE_CHECKING

from blumfeld.broker.produce.fencing_errors import for_older_clients
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.end_txn import EndTxnRequest, EndTxnResponse

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context, Reply

FIRST_FENCED = 2


def end_txn(broker: Broker, context: Context, request: EndTxnRequest) -> Reply[EndTxnResponse]:
    """Have the coordinator decide."""
    reply = broker.transactions.end(request, context.api_version)
    if context.api_version >= FIRST_FENCED:
        return reply
    return _for_older_client(reply) if isinstance(reply, EndTxnResponse) else _later_for_older_client(reply)


async def _later_for_older_client(reply: Awaitable[EndTxnResponse]) -> EndTxnResponse:
    return _for_older_client(await reply)


def _for_older_client(response: EndTxnResponse) -> EndTxnResponse:
    response.error_code = for_older_clients(ErrorCode(response.error_code))
    return response
