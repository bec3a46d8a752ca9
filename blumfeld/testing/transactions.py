"""The test API for producing in a transaction, built on `client/producer/transactional.py`."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from blumfeld.client.errors import ClientError
from blumfeld.testing.helpers import arguments, dropped
from blumfeld.testing.helpers.arguments import Headers, Key, Message, Timestamp, Value, to_wire_message
from blumfeld.testing.helpers.enums import accepts_enums, alias_of, without_enums

if TYPE_CHECKING:
    from types import TracebackType

    from blumfeld.client.admin.transactions import Transaction
    from blumfeld.client.producer.transactional import TransactionalProducer
    from blumfeld.client.producing import Message as WireMessage


def _without_schemas(topic: str, messages: Sequence[Message]) -> list[WireMessage]:
    return [to_wire_message(message) for message in messages]


class OpenTransaction:
    """A transaction, as returned by `Kafka.transaction`.

    As a context manager, it commits at the end of the block, or aborts if the block raises an exception. Records
    produced after `commit` or `abort` belong to the next transaction with the same transactional ID.

    Attributes:
        transactional_id: The producer's transactional ID.
    """

    def __init__(
        self,
        producer: TransactionalProducer,
        clock: Callable[[], int],
        run: Callable[[Coroutine[Any, Any, Any]], Any],
        note: Callable[[str], Awaitable[None]],
        ended: Callable[[str], Awaitable[None]],
        to_wire: Callable[[str, Sequence[Message]], list[WireMessage]] = _without_schemas,
        group_aliases: dict[str, set[tuple[tuple[str, int], int]]] | None = None,
    ) -> None:
        self.transactional_id = producer.transactional_id
        self._producer = producer
        self._now_ms = clock
        self._run = run
        self._track_creation = note
        self._wait_for_end = ended
        self._to_wire = to_wire
        self._group_aliases = {} if group_aliases is None else group_aliases

    def __enter__(self) -> OpenTransaction:
        self._run(self._producer.begin())
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if error is None:
            self.commit()
        else:
            with suppress(ClientError):  # do not mask the exception from the block
                self.abort()

    @accepts_enums
    def produce(
        self,
        topic: str,
        *values: Value,
        key: Key = None,
        headers: Headers | None = None,
        partition: int | None = None,
        timestamp: Timestamp | None = None,
    ) -> list[tuple[int, int]]:
        """Produce records in the transaction. The arguments are those of `Kafka.produce`, without `acks`.

        Returns:
            The (partition, offset) of each record.

        Raises:
            RequestFailed: If the broker rejects the records or the producer was fenced.
        """
        topic = arguments.text("topic", topic)
        dropped.note_key_without_value(key, values)
        pairs = arguments.headers(headers)
        messages = self._to_wire(topic, [Message(value, key, pairs, timestamp, partition) for value in values])
        now_ms = self._now_ms()

        async def send() -> list[tuple[int, int]]:
            await self._track_creation(topic)
            return await self._producer.send(topic, messages, now_ms=now_ms)

        positions: list[tuple[int, int]] = self._run(send())
        return positions

    def commit_offsets(self, group: str, offsets: Mapping[tuple[str, int], int]) -> None:
        """Commit a consumer group's offsets as part of the transaction.

        Args:
            group: The group ID.
            offsets: The offsets to commit, by (topic, partition).

        Raises:
            RequestFailed: If the coordinator rejects the offsets or the producer was fenced.
        """
        name, offsets = arguments.text("group", group), without_enums(offsets)
        self._run(self._producer.commit_offsets(name, offsets))
        if alias := alias_of(group):  # the consumer may start later, so its spelling is not known yet
            self._run(self._producer.commit_offsets(alias, offsets))
            self._group_aliases.setdefault(alias, set()).update(offsets.items())

    def commit(self) -> None:
        """Commit the transaction and wait until its records are visible to read_committed consumers.

        Raises:
            RequestFailed: If the producer was fenced or the transaction timed out.
        """
        self._run(self._end(committed=True))

    def abort(self) -> None:
        """Abort the transaction, so that read_committed consumers never see its records.

        Raises:
            RequestFailed: If the producer was fenced.
        """
        self._run(self._end(committed=False))

    async def _end(self, *, committed: bool) -> None:
        await self._producer.end(committed=committed)
        await self._wait_for_end(self.transactional_id)


def format_transaction(transaction: Transaction) -> str:
    """Format an open transaction as one line."""
    partitions = ", ".join(f"{topic}-{index}" for topic, index in transaction.partitions) or "no partition"
    return f"open transaction {transaction.name} ({transaction.state}) blocks read_committed consumers of {partitions}"
