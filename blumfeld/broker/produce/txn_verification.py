"""Transactions that produce: each partition's first records wait for the coordinator's word (KIP-890).

Owns which records of a request need it, and how what the coordinator says reads to a producer of that version. The
appending itself is `api/produce.py`'s; this is imported with the first transactional request.

Producers since Produce 12 leave it to this question to add partitions to their transaction; those before have told the
coordinator themselves, and it is only asked whether they did (transaction.partition.verification.enable).
"""

from __future__ import annotations

import inspect
from collections.abc import Awaitable, Callable, Mapping
from struct import Struct
from typing import TYPE_CHECKING, Final

from blumfeld.broker.context import InTurn
from blumfeld.protocol.errors import ErrorCode
from blumfeld.storage.log.results import AppendResult

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context
    from blumfeld.cluster.replica.partition import Partition
    from blumfeld.coordinator.txn.partition_verifier import Errors
    from blumfeld.protocol.messages.produce import ProduceRequest, ProduceResponse
    from blumfeld.protocol.primitives import Records
    from blumfeld.storage.producer_state.state_manager import Verification

TOPIC_ID_VERSION: Final = 13
ADDING_VERSION: Final = 12
ABORTABLE_VERSION: Final = 11
"""Producers know TRANSACTION_ABORTABLE from here on."""

SMALLEST_BATCH: Final = 61
MAGIC: Final = 16
ATTRIBUTES: Final = 22
TRANSACTIONAL: Final = 0x10
_producer_at = Struct(">qhi").unpack_from
_PRODUCER: Final = 43
"""Where a batch has its producer's id, epoch and sequence."""

AWAY: Final = frozenset(
    {
        ErrorCode.NETWORK_EXCEPTION,
        ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
        ErrorCode.COORDINATOR_NOT_AVAILABLE,
        ErrorCode.NOT_COORDINATOR,
    }
)
"""The coordinator has not answered. Old producers try again after NOT_ENOUGH_REPLICAS, but not after these."""

Append = Callable[
    ["Broker", "Context", "ProduceRequest", "Confirmed"], "ProduceResponse | Awaitable[ProduceResponse] | None"
]


class Confirmed:
    """What may be appended of a transactional request: guards by partition, and refusals."""

    __slots__ = ("guards", "refusal", "refused")

    def __init__(self, refusal: ErrorCode = ErrorCode.NONE) -> None:
        self.guards: dict[Partition, Verification] = {}
        self.refused: dict[Partition, AppendResult] = {}
        self.refusal = refusal
        """Of all transactional records."""

    def refuse(self, errors: Errors, version: int) -> None:
        """Note what the coordinator has against partitions that have a guard."""
        for partition in self.guards:
            error = errors[partition.topic, partition.index]
            if error is not ErrorCode.NONE:
                self.refused[partition] = _refusal(error, version)

    def append(self, partition: Partition, records: Records, acks: int, now: float, now_ms: int) -> AppendResult:
        """`Partition.append_as_leader`, where the coordinator has nothing against it."""
        if self.refusal is not ErrorCode.NONE and is_transactional(records):
            return AppendResult(self.refusal)
        return self.refused.get(partition) or partition.append_as_leader(
            records, acks=acks, now=now, now_ms=now_ms, verification=self.guards.get(partition)
        )


def append_confirmed(
    broker: Broker, context: Context, request: ProduceRequest, append: Append
) -> ProduceResponse | Awaitable[ProduceResponse | None] | None:
    """Call `append`, at once where its transaction has written to each of the partitions already.

    So it is where the coordinator is here and confirms the others without waiting. Otherwise later requests of the
    connection wait, too: a producer's batches stay in their order.
    """
    confirmed = Confirmed()
    producers = _find_first_writes(broker, context, request, confirmed)
    if len(producers) > 1:
        confirmed.refusal = ErrorCode.INVALID_PRODUCER_ID_MAPPING
    elif confirmed.guards:
        assert request.transactional_id is not None
        producer_id, epoch = producers.pop()
        errors = broker.verifier.confirm(
            request.transactional_id,
            producer_id,
            epoch,
            [(partition.topic, partition.index) for partition in confirmed.guards],
            add=context.api_version >= ADDING_VERSION,
        )
        if not isinstance(errors, Mapping):
            return InTurn(_append_later(broker, context, request, append, confirmed, errors))
        confirmed.refuse(errors, context.api_version)
    return append(broker, context, request, confirmed)


def _find_first_writes(
    broker: Broker, context: Context, request: ProduceRequest, confirmed: Confirmed
) -> set[tuple[int, int]]:
    """Note a guard for each partition that the coordinator has to confirm; the ids and epochs of producers."""
    replicas, now_ms = broker.replicas, broker.env.clock.time_ms()
    by_id, adds = context.api_version >= TOPIC_ID_VERSION, context.api_version >= ADDING_VERSION
    producers = set()
    for topic in request.topic_data:
        here = replicas.partitions_of_id(topic.topic_id) if by_id else replicas.partitions_of(topic.name)
        for data in topic.partition_data:
            partition, records = here.get(data.index), data.records
            if partition is None or records is None or not is_transactional(records):
                continue
            producer_id, epoch, sequence = _producer_at(records, _PRODUCER)
            producers.add((producer_id, epoch))
            if adds or partition.log.config.verify_transactions:
                guard = partition.start_verification(producer_id, epoch, sequence, now_ms, bumped=adds)
                if guard is not None and not isinstance(guard, ErrorCode):  # the log refuses in its own words
                    confirmed.guards[partition] = guard
    return producers


def is_transactional(records: Records) -> bool:
    """Whether a batch is written in a transaction."""
    return len(records) >= SMALLEST_BATCH and records[MAGIC] == 2 and records[ATTRIBUTES] & TRANSACTIONAL != 0


async def _append_later(
    broker: Broker,
    context: Context,
    request: ProduceRequest,
    append: Append,
    confirmed: Confirmed,
    errors: Awaitable[Errors],
) -> ProduceResponse | None:
    confirmed.refuse(await errors, context.api_version)
    reply = append(broker, context, request, confirmed)
    return await reply if inspect.isawaitable(reply) else reply


def _refusal(error: ErrorCode, version: int) -> AppendResult:
    """What a producer of that version is told, so that it does the right thing."""
    if error is ErrorCode.TRANSACTION_ABORTABLE and version < ABORTABLE_VERSION:
        error = ErrorCode.INVALID_TXN_STATE
    if error is ErrorCode.INVALID_TXN_STATE:
        return AppendResult(error, message="the partition was not added to the transaction")
    if error in AWAY or (error is ErrorCode.CONCURRENT_TRANSACTIONS and version < ADDING_VERSION):
        return AppendResult(
            ErrorCode.NOT_ENOUGH_REPLICAS,
            message=f"the transaction's coordinator has not confirmed the partition: {error.name}",
        )
    return AppendResult(error)
