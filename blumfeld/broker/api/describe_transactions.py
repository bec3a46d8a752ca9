"""DescribeTransactions, version 0: describe transactional IDs that this broker coordinates (KIP-664)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.protocol.messages.describe_transactions import DescribeTransactionsRequest, DescribeTransactionsResponse

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context


def describe_transactions(
    broker: Broker, context: Context, request: DescribeTransactionsRequest
) -> DescribeTransactionsResponse:
    """Return the state of each requested transactional ID."""
    transactions = broker.transactions
    return DescribeTransactionsResponse(
        transaction_states=[transactions.describe(i) for i in request.transactional_ids]
    )
