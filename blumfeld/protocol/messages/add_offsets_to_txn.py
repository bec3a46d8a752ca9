"""AddOffsetsToTxn (key 25): add a group's offsets to a transaction (KIP-98)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response
from blumfeld.protocol.primitives import Int16, Int32, Int64, String


class AddOffsetsToTxnRequest(Request["AddOffsetsToTxnResponse"], versions="0-4", flexible="3+"):
    """A request to add the `__consumer_offsets` partition that stores a group's offsets to a transaction.

    Version 2 can return PRODUCER_FENCED (KIP-588). Version 4 can return TRANSACTION_ABORTABLE (KIP-890).
    """

    transactional_id: String
    producer_id: Int64
    producer_epoch: Int16
    group_id: String


class AddOffsetsToTxnResponse(Response, versions="0-4", flexible="3+"):
    throttle_time_ms: Int32 = 0
    error_code: Int16
