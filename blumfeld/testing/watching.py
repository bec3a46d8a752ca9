"""Wait for a condition on a topic's records without reading the whole topic at every poll.

A poll reads only the new records. They never decide a result, because an earlier record may have been compacted away,
and a predicate's answer for it may have changed. If the condition seems to hold, and at the last poll, the topic is
therefore read again from the start.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Protocol

from blumfeld.client.consumer.cursor import Cursor
from blumfeld.client.errors import RequestFailed
from blumfeld.protocol.errors import ErrorCode
from blumfeld.testing.helpers.enums import without_enums

if TYPE_CHECKING:
    from blumfeld.client.consumer.consumer import Consumed, Consumer
    from blumfeld.testing.connection import Connection


class Watch:
    """The records of a topic that one call has read. The arguments are those of `Kafka.consume` and `Cursor`.

    Attributes:
        records: All records that were read since the last start.
        latest: The records of the last read.
        is_fresh: Whether the last read started at the beginning.
        missing_topic: The error of the last read if the topic did not exist.
        waits_for_topic: Whether each read gives a missing topic a second to appear.
    """

    def __init__(
        self,
        connection: Connection,
        topic: str,
        partition: int | None = None,
        offset: int | None = None,
        *,
        read_committed: bool,
        consumer: Consumer | None = None,
    ) -> None:
        topic = without_enums(topic)
        connection.read_topics.add(topic)
        self.connection = connection
        self.topic = topic
        self.read_committed = read_committed
        self._cursor = Cursor(
            connection.client,
            topic,
            partition,
            offset,
            read_committed=read_committed,
            first_offsets=partial(connection.view.first_offsets, topic),
            consumer=consumer,
        )
        self.records: list[Consumed] = []
        self.latest: list[Consumed] = []
        self.is_fresh = False
        self.missing_topic: RequestFailed | None = None
        self.waits_for_topic = True

    def rewind(self) -> None:
        """Make the next read start at the beginning."""
        self._cursor.rewind()

    def read(self) -> None:
        """Read the records that have arrived since the last read."""
        __tracebackhide__ = True
        try:
            self.latest, self.is_fresh = self._read_next()
            self.missing_topic = None
        except RequestFailed as error:
            if error.code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                raise
            self.latest, self.is_fresh, self.missing_topic = [], True, error
            self.rewind()
        if self.is_fresh:
            self.records = []
        self.records += self.latest

    def _read_next(self) -> tuple[list[Consumed], bool]:
        __tracebackhide__ = True
        connection, waits = self.connection, self.waits_for_topic
        if self.missing_topic and not waits and connection.run(connection.is_unknown(self.topic)):
            raise self.missing_topic.with_traceback(None)  # a new error would list all topics for its suggestions
        records, is_fresh = connection.run(connection.with_topic(self.topic, self._cursor.read(), waits=waits))
        return self.connection.view.without_late(records), is_fresh

    def check(self, condition: Callable[[], bool]) -> bool:
        """Read the new records and return whether `condition` holds. Only a fresh read can make the result true."""
        __tracebackhide__ = True
        self.read()
        is_met = condition()
        if not is_met or self.is_fresh:
            return is_met
        self.rewind()
        self.read()
        return condition()


class Consuming(Protocol):
    """A client whose `consume` method a subclass or a patch may have replaced."""

    def consume(self, topic: str, *, read_committed: bool = False) -> list[Consumed]: ...


class WatchThroughConsume(Watch):
    """A watch that calls a client's `consume` method for each read."""

    def __init__(self, kafka: Consuming, connection: Connection, topic: str, *, read_committed: bool) -> None:
        super().__init__(connection, topic, read_committed=read_committed)
        self._kafka = kafka
        self._given_topic = topic
        """The test's own argument, because the replaced method may expect an enum member."""

    def _read_next(self) -> tuple[list[Consumed], bool]:
        __tracebackhide__ = True
        return self._kafka.consume(self._given_topic, read_committed=self.read_committed), True
