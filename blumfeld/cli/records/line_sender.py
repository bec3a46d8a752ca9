"""Record sending for `blumfeld produce`, which reports the input line of each rejected record.

If a broker rejects a batch because of one record, the batch is split in half repeatedly until that record is isolated.
Any other error ends the command.

For a topic with many partitions, consecutive batches are merged. After a rejection the rest is sent batch by batch, so
that merging changes neither the order of the errors nor which earlier lines are written before a stop.
"""

from __future__ import annotations

import math
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from blumfeld.cli.records.input_lines import InvalidLine, Line
from blumfeld.cli.records.record_conversion import LineConverter
from blumfeld.client import record_json
from blumfeld.client.errors import ClientError, Closed, RequestFailed
from blumfeld.client.producing import NO_ACKS, Message, Producer
from blumfeld.protocol.compression import Codec
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from blumfeld.cli.records.schema_hint import SchemaHint
    from blumfeld.cli.records.tombstone_check import TombstoneCheck

RECORDS_PER_BATCH = 500
"""The lines of one read are divided evenly into batches of at least this size, because each costs a lookup.

With acks=0 it is the maximum instead, because no response reports that a batch is too large and must be split.
"""
RECORDS_PER_PARTITION = 16
"""The lines for each partition at which merging ends, because each partition costs a request."""
RECORD_ERRORS = {
    ErrorCode.MESSAGE_TOO_LARGE,
    ErrorCode.RECORD_LIST_TOO_LARGE,
    ErrorCode.INVALID_RECORD,
    ErrorCode.INVALID_TIMESTAMP,
}
"""The error codes that a single record in a batch can cause."""

NumberedMessage = tuple[int, Message]
"""An input line number and the message of that line."""


class Stopped(Exception):
    """An exception that ends `blumfeld produce` after a failed record if `--on-error stop` is set."""


@dataclass
class LineSender:
    """A producer wrapper that sends input lines to one topic and reports rejected lines by number.

    `on_failure` is called with the line number and the reason for each rejected record. It can raise to stop sending.
    """

    producer: Producer
    topic: str
    acks: int
    codec: Codec
    now_ms: Callable[[], int]
    on_failure: Callable[[int, str], None]
    sent: int = 0
    position: tuple[int, int] = (-1, -1)
    """The partition and base offset of the latest batch. The offset is -1 with acks=0."""

    _last: int = 0
    _partitions: int = 1
    """The number of partitions of the latest `send` call."""
    _lines: Sequence[NumberedMessage] = ()
    """The lines of the latest `send` call."""
    _written: list[NumberedMessage] = field(default_factory=list)
    """Those of `_lines` that have been written."""

    @property
    def first_unsent(self) -> int:
        """The number of the line at which to continue after an error of the cluster."""
        return min(self._unsent(), default=self._last + 1)

    def batch_size(self, lines: int) -> int:
        """Return the number of records per batch for a read of that many lines."""
        if self.acks == NO_ACKS:
            return RECORDS_PER_BATCH
        return math.ceil(lines / max(lines // RECORDS_PER_BATCH, 1))

    def merged_size(self, batch_size: int) -> int:
        """Return the number of lines for the next `send` call, which is a multiple of `batch_size`."""
        if self.acks == NO_ACKS:
            return batch_size
        return batch_size * math.ceil(self._partitions * RECORDS_PER_PARTITION / max(batch_size, RECORDS_PER_BATCH))

    def _unsent(self) -> set[int]:
        return {number for number, _ in self._lines} - {number for number, _ in self._written}

    def finish_lines(self, last: int) -> None:
        """Note that all lines up to `last` have been sent, skipped or reported."""
        self._last, self._lines = last, ()

    def count_sent_after(self, number: int) -> int:
        """Return how many input lines after the failed line `number` had already been sent to other partitions."""
        return sum(later > number for later, _ in self._written)

    async def send(self, lines: Sequence[NumberedMessage], batch_size: int | None = None) -> None:
        """Send the lines, preserving their order within each partition. More than `batch_size` are merged batches."""
        if not lines:
            return
        self._last, self._lines, self._written = lines[-1][0], lines, []
        by_partition = await self.producer.partitions_for(self.topic, [message for _, message in lines])
        self._partitions = len(by_partition)
        if batch_size is not None and len(lines) > batch_size:
            await self._send_merged(by_partition, batch_size)
            return
        for partition, positions in by_partition.items():
            await self._append(partition, lines if len(by_partition) == 1 else [lines[at] for at in positions])

    async def _send_merged(self, by_partition: dict[int, list[int]], batch_size: int) -> None:
        unsent = dict(by_partition)
        for partition, positions in by_partition.items():
            if await self._try_append(partition, [self._lines[at] for at in positions]) is not None:
                break
            del unsent[partition]
        by_batch: dict[tuple[int, int], list[NumberedMessage]] = {}
        for at, partition in sorted((at, partition) for partition, positions in unsent.items() for at in positions):
            by_batch.setdefault((at // batch_size, partition), []).append(self._lines[at])
        for (_, partition), lines in by_batch.items():
            await self._append(partition, lines)

    async def _append(self, partition: int, lines: Sequence[NumberedMessage]) -> None:
        if (rejection := await self._try_append(partition, lines)) is None:
            return
        if len(lines) == 1:
            self.on_failure(lines[0][0], str(rejection))
            return
        middle = len(lines) // 2
        await self._append(partition, lines[:middle])
        await self._append(partition, lines[middle:])

    async def _try_append(self, partition: int, lines: Sequence[NumberedMessage]) -> RequestFailed | None:
        """Write the lines as one batch, or return the error if one of their records can have caused it."""
        try:
            messages = [message for _, message in lines]
            offset = await self.producer.append(
                self.topic, partition, messages, now_ms=self.now_ms(), acks=self.acks, codec=self.codec
            )
        except Closed as error:
            if self.acks != NO_ACKS:
                raise
            raise ClientError(
                f"producing to {self.topic}-{partition}: {error}\nWith --acks 0, a broker closes the connection when "
                "it rejects a batch, for example one that exceeds the topic's max.message.bytes. Use --acks 1, which "
                "splits large batches and reports the cause."
            ) from error
        except RequestFailed as error:
            if error.code not in RECORD_ERRORS:
                raise
            return error
        self.sent, self.position = self.sent + len(lines), (partition, offset)
        self._written += lines
        return None


async def send_all(
    source: AsyncIterator[Sequence[Line]],
    to_message: LineConverter,
    sender: LineSender,
    hint: SchemaHint,
    tombstones: TombstoneCheck,
) -> None:
    """Send the input lines in order. `hint` and `tombstones` check the messages before they are sent.

    A line that cannot be converted to a message is reported as a failure.
    """
    number = 0
    async for lines in source:
        batch: list[NumberedMessage] = []
        batch_size = sender.batch_size(len(lines))
        merged_size = sender.merged_size(batch_size)
        for line in lines:
            number += 1
            try:
                if isinstance(line, InvalidLine):
                    raise record_json.InvalidRecordJson(line.reason)
                message = to_message(line)
            except record_json.InvalidRecordJson as error:
                await sender.send(batch, batch_size)
                batch = []
                sender.on_failure(number, str(error))
                continue
            if message is not None:
                if hint.is_pending:
                    await hint.check(message)
                if message.value is None:
                    await tombstones.check(message)
                batch.append((number, message))
            if len(batch) == merged_size:
                await sender.send(batch, batch_size)
                batch, merged_size = [], sender.merged_size(batch_size)
        await sender.send(batch, batch_size)
        sender.finish_lines(number)
