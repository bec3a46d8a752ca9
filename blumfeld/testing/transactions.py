"""A transaction as a test uses it: what is produced in it counts when the block ends, or never.

Owns the words; the protocol is `client/producer/transactional.py`'s.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from blumfeld.client.errors import ClientError
from blumfeld.testing import arguments
from blumfeld.testing.arguments import Data, Headers, Message, Timestamp, on_the_wire

if TYPE_CHECKING:
    from types import TracebackType

    from blumfeld.client.producer.transactional import TransactionalProducer
    from blumfeld.env.clock import Clock


class OpenTransaction:
    """`with kafka.transaction() as transaction:` commits at the end of the block; an exception in it aborts.

    What is produced after `commit` or `abort` belongs to the next transaction of the same transactional id.
    """

    def __init__(
        self,
        producer: TransactionalProducer,
        clock: Clock,
        run: Callable[[Coroutine[Any, Any, Any]], Any],
        note: Callable[[str], Awaitable[None]],
        ended: Callable[[str], Awaitable[None]],
    ) -> None:
        self.transactional_id = producer.transactional_id
        self._producer = producer
        self._clock = clock
        self._run = run
        self._note = note
        self._ended = ended

    def __enter__(self) -> OpenTransaction:
        self._run(self._producer.begin())
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if error is None:
            self.commit()
        else:
            with suppress(ClientError):  # what went wrong in the block is what the test is to show
                self.abort()

    def produce(
        self,
        topic: str,
        *values: Data,
        key: Data = None,
        headers: Headers | None = None,
        partition: int | None = None,
        timestamp: Timestamp | None = None,
    ) -> list[tuple[int, int]]:
        """As `Kafka.produce`, within the transaction."""
        topic = arguments.text("topic", topic)
        pairs = arguments.headers(headers)
        messages = [on_the_wire(Message(value, key, pairs, timestamp, partition)) for value in values]

        async def send() -> list[tuple[int, int]]:
            await self._note(topic)
            return await self._producer.send(topic, messages, now_ms=self._clock.time_ms())

        placed: list[tuple[int, int]] = self._run(send())
        return placed

    def commit_offsets(self, group: str, offsets: Mapping[tuple[str, int], int]) -> None:
        """Commit a group's positions, by (topic, partition), with the transaction."""
        self._run(self._producer.commit_offsets(arguments.text("group", group), offsets))

    def commit(self) -> None:
        """What was produced counts from now on, for every reader."""
        self._run(self._end(committed=True))

    def abort(self) -> None:
        """What was produced never counts."""
        self._run(self._end(committed=False))

    async def _end(self, *, committed: bool) -> None:
        await self._producer.end(committed=committed)
        await self._ended(self.transactional_id)
