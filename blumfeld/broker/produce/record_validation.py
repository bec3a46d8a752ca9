"""Validate the records of a Produce request before they are appended.

Validation that would block the event loop runs in a thread. Each request may do one or two milliseconds of validation
on the event loop (see `Budget`). The request's remaining batches go to the broker's single validation thread, and later
requests on the connection wait until the request completes. The batches are submitted a few at a time, so that
concurrent requests share the thread. The thread holds only one decompressed batch at a time.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Final, TypeAlias

from blumfeld.broker.request_types import OrderedResponse
from blumfeld.kernel import IS_COMPILED
from blumfeld.protocol.batch import CODEC_AT, CODEC_MASK, CorruptBatch, RecordBatch
from blumfeld.storage.errors import WouldBlock
from blumfeld.storage.log.record_validator import Budget, ValidatedRecords, must_validate, validate_records

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker
    from blumfeld.protocol.messages.produce import ProduceRequest, ProduceResponse
    from blumfeld.protocol.primitives import Records
    from blumfeld.storage.log.log_config import LogConfig

Reply: TypeAlias = "ProduceResponse | Awaitable[ProduceResponse | None] | None"
Validated: TypeAlias = dict[int, ValidatedRecords]
"""The validated records of a Produce request, keyed by the Python `id()` of each `partition_data` entry."""
_Pending: TypeAlias = "deque[tuple[int, Records, LogConfig]]"

_SMALL_BATCH_BYTES: Final = 4096 if IS_COMPILED else 1024


def validate_and_append(
    broker: Broker, request: ProduceRequest, append: Callable[[Validated], Reply], *, by_id: bool
) -> Reply:
    """Validate the request's batches, then call `append`.

    Small uncompressed batches are not validated here, because the log validates them during the append.
    """
    replicas = broker.replicas
    pending: _Pending = deque()
    for topic in request.topic_data:
        local_partitions = replicas.partitions_of_id(topic.topic_id) if by_id else replicas.partitions_of(topic.name)
        for data in topic.partition_data:
            records = data.records
            if records is not None and not is_small(records):
                partition = local_partitions.get(data.index)
                if partition is not None:
                    pending.append((id(data), records, partition.log.config))
    validated: Validated = {}
    if pending:
        now_ms = broker.env.clock.time_ms()
        _validate_within_budget(pending, validated, now_ms)
        if pending:
            return OrderedResponse(_append_later(broker, pending, validated, now_ms, append))
    return append(validated)


def is_small(records: Records | None) -> bool:
    """Return whether a partition's records are uncompressed and short enough to validate quickly."""
    if records is None or len(records) <= CODEC_AT:
        return True
    return len(records) <= _SMALL_BATCH_BYTES and not records[CODEC_AT] & CODEC_MASK


async def _append_later(
    broker: Broker, pending: _Pending, validated: Validated, now_ms: int, append: Callable[[Validated], Reply]
) -> ProduceResponse | None:
    while pending:
        await broker.validation.do(_validate_in_thread, pending, validated, now_ms)
    reply = append(validated)
    return await reply if isinstance(reply, Awaitable) else reply


def _validate_in_thread(pending: _Pending, validated: Validated, now_ms: int) -> None:
    _validate_next(pending, validated, now_ms, None)
    _validate_within_budget(pending, validated, now_ms)


def _validate_within_budget(pending: _Pending, validated: Validated, now_ms: int) -> None:
    budget = Budget()
    try:
        while pending:
            _validate_next(pending, validated, now_ms, budget)
    except WouldBlock:
        return


def _validate_next(pending: _Pending, validated: Validated, now_ms: int, budget: Budget | None) -> None:
    key, records, config = pending[0]
    try:
        batch = RecordBatch(records)
    except CorruptBatch:
        pass  # The append rejects this batch, and an oversized one, without reading its records.
    else:
        if batch.length <= config.max_message_bytes and must_validate(batch, config, now_ms, from_client=True):
            validated[key] = validate_records(batch, config, now_ms, from_client=True, budget=budget)
    pending.popleft()
