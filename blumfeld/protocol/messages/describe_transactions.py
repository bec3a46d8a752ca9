"""DescribeTransactions (key 65): describe the state of transactions (KIP-664)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct
from blumfeld.protocol.primitives import Array, Int16, Int32, Int64, String


class DescribeTransactionsRequest(Request["DescribeTransactionsResponse"], versions="0", flexible="0+"):
    """The transactional ids to describe, which the receiving broker must coordinate."""

    transactional_ids: Array[String]


class DescribeTransactionsResponse(Response, versions="0", flexible="0+"):
    """The state, producer and partitions of each transaction."""

    throttle_time_ms: Int32 = 0
    transaction_states: Array[TransactionState]

    class TransactionState(Struct):
        error_code: Int16
        transactional_id: String
        transaction_state: String
        transaction_timeout_ms: Int32
        transaction_start_time_ms: Int64
        producer_id: Int64
        producer_epoch: Int16
        topics: Array[Topic]

        class Topic(Struct):
            topic: String
            partitions: Array[Int32]
