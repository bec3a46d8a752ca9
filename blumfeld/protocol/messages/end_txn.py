"""EndTxn (key 26): commit or abort a transaction (KIP-98)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, field
from blumfeld.protocol.primitives import Bool, Int16, Int32, Int64, String


class EndTxnRequest(Request["EndTxnResponse"], versions="0-5", flexible="3+"):
    """A producer's request to commit or abort its transaction.

    Version 2 can return PRODUCER_FENCED (KIP-588). Version 4 can return TRANSACTION_ABORTABLE (KIP-890). Version 5
    bumps the producer epoch with every transaction (KIP-890).
    """

    transactional_id: String
    producer_id: Int64
    producer_epoch: Int16
    committed: Bool  # false aborts the transaction


class EndTxnResponse(Response, versions="0-5", flexible="3+"):
    """The result of ending a transaction. The coordinator writes the transaction markers asynchronously.

    Version 5 adds the producer id and epoch of the next transaction (KIP-890).
    """

    throttle_time_ms: Int32 = 0
    error_code: Int16
    producer_id: Int64 = field(versions="5+", default=-1, ignorable=True)
    producer_epoch: Int16 = field(versions="5+", default=-1, ignorable=True)
