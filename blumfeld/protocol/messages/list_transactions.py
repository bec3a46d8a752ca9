"""ListTransactions (key 66): list the transactions that a broker coordinates (KIP-664)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct, field
from blumfeld.protocol.primitives import Array, Int16, Int32, Int64, String


class ListTransactionsRequest(Request["ListTransactionsResponse"], versions="0-2", flexible="0+"):
    """The filters for the transactions to list. An empty filter matches all transactions.

    Version 1 adds a filter by duration (KIP-994). Version 2 adds a filter by transactional id pattern (KIP-1152).
    """

    state_filters: Array[String]
    producer_id_filters: Array[Int64]
    duration_filter: Int64 = field(versions="1+", default=-1)
    transactional_id_pattern: String | None = field(versions="2+", default=None)


class ListTransactionsResponse(Response, versions="0-2", flexible="0+"):
    """The matching transactional ids with their state and producer id."""

    throttle_time_ms: Int32 = 0
    error_code: Int16
    unknown_state_filters: Array[String]
    transaction_states: Array[TransactionState]

    class TransactionState(Struct):
        transactional_id: String
        producer_id: Int64
        transaction_state: String
