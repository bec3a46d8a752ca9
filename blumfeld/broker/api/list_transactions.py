"""ListTransactions, versions 0–2: list the transactional IDs that this broker coordinates (KIP-664).

Results can be filtered by state, producer ID, duration (version 1, KIP-994) and ID pattern (version 2, KIP-1152).
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context
    from blumfeld.protocol.messages.list_transactions import ListTransactionsRequest, ListTransactionsResponse


def list_transactions(broker: Broker, context: Context, request: ListTransactionsRequest) -> ListTransactionsResponse:
    """Return the transactions that match the filters."""
    return broker.transactions.list(request)
