"""Before a transaction first writes to a partition, verify that the partition was added to the transaction (KIP-890).

The broker asks the transaction coordinator. From Produce version 12, the verification also adds the partition to the
transaction. Older producers add partitions themselves, and the broker only checks that they did
(`transaction.partition.verification.enable`). Coordinator errors are mapped to errors that the producer's version
handles correctly.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from struct import Struct
from typing import TYPE_CHECKING, Final

from blumfeld.broker.request_types import OrderedResponse
from blumfeld.concurrency.awaitables import maybe_await
from blumfeld.protocol.batch import CODEC_AT, HEADER_SIZE, MAGIC, MAGIC_AT, PRODUCER_ID_AT, TRANSACTIONAL_FLAG
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.versions import PRODUCE_TOPIC_ID_VERSION
from blumfeld.storage.log.results import AppendResult

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context
    from blumfeld.cluster.replica.partition import Partition
    from blumfeld.coordinator.txn.partition_verifier import Errors
    from blumfeld.protocol.messages.produce import ProduceRequest, ProduceResponse
    from blumfeld.protocol.primitives import Records
    from blumfeld.storage.log.record_validator import ValidatedRecords
    from blumfeld.storage.producer_state.state_manager import Verification

ADDING_VERSION: Final = 12
ABORTABLE_VERSION: Final = 11
"""The first Produce version whose clients understand TRANSACTION_ABORTABLE."""

_producer_at = Struct(">qhi").unpack_from
"""Unpacks the producer ID, epoch and base sequence of a batch header."""

COORDINATOR_UNAVAILABLE_ERRORS: Final = frozenset(
    {
        ErrorCode.NETWORK_EXCEPTION,
        ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
        ErrorCode.COORDINATOR_NOT_AVAILABLE,
        ErrorCode.NOT_COORDINATOR,
    }
)
"""The errors which mean that the transaction coordinator is unavailable.

Old producers do not retry after these errors, so they receive NOT_ENOUGH_REPLICAS instead.
"""

Append = Callable[
    ["Broker", "Context", "ProduceRequest", "VerificationResult"], "ProduceResponse | Awaitable[ProduceResponse] | None"
]


class VerificationResult:
    """The result of verifying that a Produce request's partitions were added to its transaction (KIP-890).

    `guards` holds each partition's verification guard, a token that allows the transaction's first write to it.
    `rejected` holds the errors of the partitions that failed verification.
    """

    __slots__ = ("guards", "rejected", "request_error")

    def __init__(self, request_error: ErrorCode = ErrorCode.NONE) -> None:
        self.guards: dict[Partition, Verification] = {}
        self.rejected: dict[Partition, AppendResult] = {}
        self.request_error = request_error
        """An error that applies to all transactional batches of the request."""

    def record_errors(self, errors: Errors, version: int) -> None:
        """Record the coordinator's errors for the partitions being verified."""
        for partition in self.guards:
            error = errors[partition.topic, partition.index]
            if error is not ErrorCode.NONE:
                self.rejected[partition] = _producer_error(error, version)

    def append(
        self,
        partition: Partition,
        records: Records,
        acks: int,
        now: float,
        now_ms: int,
        validated: ValidatedRecords | None,
    ) -> AppendResult:
        """Append records to a partition as its leader, or return the error if transaction verification failed."""
        if self.request_error is not ErrorCode.NONE and is_transactional(records):
            return AppendResult(self.request_error)
        return self.rejected.get(partition) or partition.append_as_leader(
            records, acks=acks, now=now, now_ms=now_ms, verification=self.guards.get(partition), validated=validated
        )


def verify_and_append(
    broker: Broker, context: Context, request: ProduceRequest, append: Append
) -> ProduceResponse | Awaitable[ProduceResponse | None] | None:
    """Verify the request's partitions with the coordinator if necessary, then call `append`.

    `append` is called synchronously if the transaction has already written to every partition or a local coordinator
    confirms immediately. Otherwise this request and all later requests on the connection wait for the coordinator,
    which preserves the producer's batch order.
    """
    verified = VerificationResult()
    producers = _find_first_writes(broker, context, request, verified)
    if len(producers) > 1:
        verified.request_error = ErrorCode.INVALID_PRODUCER_ID_MAPPING
    elif verified.guards:
        assert request.transactional_id is not None
        producer_id, epoch = producers.pop()
        errors = broker.verifier.verify(
            request.transactional_id,
            producer_id,
            epoch,
            [(partition.topic, partition.index) for partition in verified.guards],
            add=context.api_version >= ADDING_VERSION,
        )
        if not isinstance(errors, Mapping):
            return OrderedResponse(_append_later(broker, context, request, append, verified, errors))
        verified.record_errors(errors, context.api_version)
    return append(broker, context, request, verified)


def _find_first_writes(
    broker: Broker, context: Context, request: ProduceRequest, verified: VerificationResult
) -> set[tuple[int, int]]:
    """Start verification for each partition that the transaction is writing to for the first time.

    Return the (producer ID, producer epoch) pairs of the request's transactional batches.
    """
    replicas, now_ms = broker.replicas, broker.env.clock.time_ms()
    by_id, adds = context.api_version >= PRODUCE_TOPIC_ID_VERSION, context.api_version >= ADDING_VERSION
    producers = set()
    for topic in request.topic_data:
        local_partitions = replicas.partitions_of_id(topic.topic_id) if by_id else replicas.partitions_of(topic.name)
        for data in topic.partition_data:
            partition, records = local_partitions.get(data.index), data.records
            if partition is None or records is None or not is_transactional(records):
                continue
            producer_id, epoch, sequence = _producer_at(records, PRODUCER_ID_AT)
            producers.add((producer_id, epoch))
            if adds or partition.log.config.verify_transactions:
                guard = partition.start_verification(producer_id, epoch, sequence, now_ms, bumped=adds)
                if guard is ErrorCode.INVALID_PRODUCER_EPOCH:
                    message = f"Producer {producer_id} sent epoch {epoch}, which is lower than its current epoch"
                    verified.rejected[partition] = AppendResult(guard, message=message)
                elif guard is not None and not isinstance(guard, ErrorCode):  # The append reports other errors.
                    verified.guards[partition] = guard
    return producers


def is_transactional(records: Records) -> bool:
    """Return whether a record batch is transactional."""
    return len(records) >= HEADER_SIZE and records[MAGIC_AT] == MAGIC and records[CODEC_AT] & TRANSACTIONAL_FLAG != 0


async def _append_later(
    broker: Broker,
    context: Context,
    request: ProduceRequest,
    append: Append,
    verified: VerificationResult,
    errors: Awaitable[Errors],
) -> ProduceResponse | None:
    verified.record_errors(await errors, context.api_version)
    reply = append(broker, context, request, verified)
    return await maybe_await(reply)


def _producer_error(error: ErrorCode, version: int) -> AppendResult:
    """Map a coordinator error to one that a producer of this version handles correctly."""
    if error is ErrorCode.TRANSACTION_ABORTABLE and version < ABORTABLE_VERSION:
        error = ErrorCode.INVALID_TXN_STATE
    if error is ErrorCode.INVALID_TXN_STATE:
        return AppendResult(error, message="Partition was not added to the transaction")
    if error in COORDINATOR_UNAVAILABLE_ERRORS or (
        error is ErrorCode.CONCURRENT_TRANSACTIONS and version < ADDING_VERSION
    ):
        return AppendResult(
            ErrorCode.NOT_ENOUGH_REPLICAS,
            message=f"Unable to verify that the partition was added to the transaction: {error.name}",
        )
    return AppendResult(error)
