"""AllocateProducerIds (key 67): allocate a block of producer ids to a broker (KIP-730)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response
from blumfeld.protocol.primitives import Int16, Int32, Int64


class AllocateProducerIdsRequest(Request["AllocateProducerIdsResponse"], versions="0", flexible="0+"):
    broker_id: Int32
    broker_epoch: Int64 = -1


class AllocateProducerIdsResponse(Response, versions="0", flexible="0+"):
    """The allocated block of producer ids, as its first id and its length."""

    throttle_time_ms: Int32 = 0
    error_code: Int16
    producer_id_start: Int64
    producer_id_len: Int32
