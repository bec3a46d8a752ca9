"""Deliver any number of records to one partition, in several batches if the topic does not accept them as one.

Records that the topic accepts as one batch are sent as one batch, so that they are written atomically. Otherwise they
are split, and each batch is sent after the previous one has been acknowledged, which keeps the records in order.

The topic's size limit costs a request, so it is looked up only after a rejection, or if a rejection cannot be relied
on. The rejection of a batch that is known to fit has another cause, such as an injected fault, and is raised. A client
that may not describe the topic splits each rejected batch in two.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from blumfeld.client.errors import RequestFailed
from blumfeld.client.producer.idempotence import TOO_LARGE, DeliveryStatus
from blumfeld.client.producer.sender import NO_ACKS
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.records import build_batch

if TYPE_CHECKING:
    from collections.abc import Sequence

    from blumfeld.client.cluster import ClusterClient
    from blumfeld.client.producer.sender import Sender
    from blumfeld.protocol.compression import Codec
    from blumfeld.protocol.records import Record

LIMIT_CONFIGS: Final = ("max.message.bytes", "segment.bytes")
LARGE_BYTES: Final = 1 << 20
"""The size above which the limit is looked up first. A broker closes the connection if a request is far too large."""
RECORD_OVERHEAD_BYTES: Final = 64
"""The estimated overhead of a record, in addition to its key and value."""
MAX_COMPRESSION_GROWTH: Final = 2
"""A bound on the factor by which a codec enlarges a batch. The exact size depends on the broker's library."""


class Delivery:
    """The delivery of one list of records to a partition."""

    def __init__(
        self, cluster: ClusterClient, sender: Sender, topic: str, partition: int, *, acks: int, codec: Codec
    ) -> None:
        self._cluster = cluster
        self._sender = sender
        self._topic = topic
        self._partition = partition
        self._acks = acks
        self._codec = codec
        self._limit_bytes: int | None = None
        self._is_recompressed = False
        self._has_looked_up_limit = False

    async def send(self, records: Sequence[Record]) -> list[int]:
        """Produce records and return their offsets, which are -1 with acks=0.

        Raises:
            RequestFailed: The broker rejected a batch, or one record is too large. Earlier batches stay written.
        """
        if len(records) > 1 and (self._acks == NO_ACKS or sum(map(_estimated_bytes, records)) > LARGE_BYTES):
            await self._look_up_limit(records)
        return await self._send(records)

    async def _send(self, records: Sequence[Record]) -> list[int]:
        parts = self._count_parts(records)
        if parts == 1:
            outcome = await self._sender.deliver(
                self._topic, self._partition, _as_batch(records), acks=self._acks, codec=self._codec
            )
            is_too_large = isinstance(outcome.error, RequestFailed) and outcome.error.code in TOO_LARGE
            can_split = len(records) > 1 and is_too_large and outcome.status is DeliveryStatus.REJECTED
            if not can_split or await self._is_known_to_fit(records):
                _, base = outcome.partition_and_offset()
                return list(range(base, base + len(records))) if base >= 0 else [-1] * len(records)
            parts = max(2, self._count_parts(records))
        offsets: list[int] = []
        length = max(1, len(records) // parts)
        for start in range(0, len(records), length):
            offsets += await self._send(records[start : start + length])
        return offsets

    async def _is_known_to_fit(self, records: Sequence[Record]) -> bool:
        await self._look_up_limit(records)
        size = self._batch_bytes(records)
        if self._is_recompressed:
            size = max(size, MAX_COMPRESSION_GROWTH * len(build_batch(_as_batch(records))))
        return self._limit_bytes is not None and size <= self._limit_bytes

    def _count_parts(self, records: Sequence[Record]) -> int:
        """Return the least number of batches that the records need, or 1 if the limit is unknown."""
        if self._limit_bytes is None or len(records) == 1:
            return 1
        return (self._batch_bytes(records) + self._limit_bytes - 1) // self._limit_bytes

    def _batch_bytes(self, records: Sequence[Record]) -> int:
        return len(build_batch(_as_batch(records), codec=self._codec))

    async def _look_up_limit(self, records: Sequence[Record]) -> None:
        """Look up the topic's size limit once. Raise before any record is written if the largest one exceeds it."""
        from blumfeld.client.admin.configs import ConfigResourceType, Configs
        from blumfeld.protocol.messages.describe_configs import DescribeConfigsRequest

        if self._has_looked_up_limit or not await self._cluster.supports(DescribeConfigsRequest, 1):
            return
        self._has_looked_up_limit = True
        names = (*LIMIT_CONFIGS, "compression.type")
        described = await Configs(self._cluster).describe_many(ConfigResourceType.TOPIC, [self._topic], names)
        configs = described.get(self._topic, {})
        self._is_recompressed = configs.get("compression.type") != "producer"
        limits = {name: int(value) for name in LIMIT_CONFIGS if (value := configs.get(name))}
        if not limits:
            return
        name = min(limits, key=limits.__getitem__)
        self._limit_bytes = limits[name]
        if (size := self._batch_bytes([max(records, key=_estimated_bytes)])) > self._limit_bytes:
            raise RequestFailed(
                ErrorCode.RECORD_LIST_TOO_LARGE if name == "segment.bytes" else ErrorCode.MESSAGE_TOO_LARGE,
                f"producing to {self._topic}-{self._partition}",
                f"one record needs a batch of {size} bytes, but the topic's {name} is {self._limit_bytes}; make the "
                "record smaller or raise that config",
            )


def _estimated_bytes(record: Record) -> int:
    headers = sum(len(name) + len(value or b"") for name, value in record.headers)
    return len(record.key or b"") + len(record.value or b"") + headers + RECORD_OVERHEAD_BYTES


def _as_batch(records: Sequence[Record]) -> Sequence[Record]:
    """Number consecutive records from 0, as a batch requires."""
    if records[0].offset == 0:
        return records
    return [record._replace(offset=delta) for delta, record in enumerate(records)]
