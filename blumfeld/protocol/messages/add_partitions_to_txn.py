"""AddPartitionsToTxn (key 24): add partitions to a transaction (KIP-98)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct, field
from blumfeld.protocol.primitives import Array, Bool, Int16, Int32, Int64, String


class AddPartitionsToTxnTopic(Struct):
    name: String
    partitions: Array[Int32]


class AddPartitionsToTxnRequest(Request["AddPartitionsToTxnResponse"], versions="0-5", flexible="3+"):
    """A request to add partitions to transactions.

    Up to version 3, the request comes from a client and covers one transaction. From version 4, it comes from a broker
    and can cover several transactions. The broker can also ask the coordinator to verify that the partitions are
    already in a transaction, without adding them.

    Version 2 can return PRODUCER_FENCED (KIP-588). Version 4 adds batching and verification (KIP-890). Version 5 can
    return TRANSACTION_ABORTABLE (KIP-890).
    """

    transactions: Array[Transaction] = field(versions="4+", default=[])
    v3_and_below_transactional_id: String = field(versions="0-3", default="")
    v3_and_below_producer_id: Int64 = field(versions="0-3", default=0)
    v3_and_below_producer_epoch: Int16 = field(versions="0-3", default=0)
    v3_and_below_topics: Array[AddPartitionsToTxnTopic] = field(versions="0-3", default=[])

    class Transaction(Struct):
        transactional_id: String
        producer_id: Int64
        producer_epoch: Int16
        verify_only: Bool = False
        topics: Array[AddPartitionsToTxnTopic]


class AddPartitionsToTxnTopicResult(Struct):
    name: String
    results_by_partition: Array[Partition]

    class Partition(Struct):
        partition_index: Int32
        partition_error_code: Int16


class AddPartitionsToTxnResponse(Response, versions="0-5", flexible="3+"):
    """The result for each partition, grouped by transaction from version 4.

    Version 4 adds batching and a top-level error. Version 5 can return TRANSACTION_ABORTABLE (KIP-890).
    """

    throttle_time_ms: Int32 = 0
    error_code: Int16 = field(versions="4+", default=0, ignorable=True)
    results_by_transaction: Array[Transaction] = field(versions="4+", default=[])
    results_by_topic_v3_and_below: Array[AddPartitionsToTxnTopicResult] = field(versions="0-3", default=[])

    class Transaction(Struct):
        transactional_id: String
        topic_results: Array[AddPartitionsToTxnTopicResult]
