"""InitProducerId (key 22): get a producer id and epoch."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, field
from blumfeld.protocol.primitives import Bool, Int16, Int32, Int64, String


class InitProducerIdRequest(Request["InitProducerIdResponse"], versions="0-6", flexible="2+"):
    """A request for the producer id of an idempotent or transactional producer.

    Earlier producers with the same transactional id are fenced.

    Version 3 allows an epoch bump for an existing producer id (KIP-360). Version 4 can return PRODUCER_FENCED
    (KIP-588). Version 5 can return TRANSACTION_ABORTABLE (KIP-890). Version 6 adds two-phase commit (KIP-939) and is
    still marked unstable in Kafka 4.4.
    """

    transactional_id: String | None  # null for a producer that is only idempotent
    transaction_timeout_ms: Int32
    producer_id: Int64 = field(versions="3+", default=-1)
    producer_epoch: Int16 = field(versions="3+", default=-1)
    enable_2pc: Bool = field(versions="6+", default=False)
    keep_prepared_txn: Bool = field(versions="6+", default=False)


class InitProducerIdResponse(Response, versions="0-6", flexible="2+"):
    """The producer id and epoch that the producer must use.

    Version 6 adds the producer id and epoch of a prepared transaction (KIP-939).
    """

    throttle_time_ms: Int32 = 0
    error_code: Int16
    producer_id: Int64 = -1
    producer_epoch: Int16
    ongoing_txn_producer_id: Int64 = field(versions="6+", default=-1)
    ongoing_txn_producer_epoch: Int16 = field(versions="6+", default=-1)
