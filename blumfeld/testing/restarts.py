"""Warn when a restart discards records, because assertions can then pass by mistake."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Final

from blumfeld.client.consumer.consumer import EARLIEST, LATEST, Consumer
from blumfeld.client.errors import ClientError
from blumfeld.registry import SCHEMAS_TOPIC
from blumfeld.testing.helpers.notices import warn_without_failing

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.testing.connection import Connection

TIME_LIMIT_S: Final = 2.0
MAX_NAMED_TOPICS: Final = 5


class RecordLoss:
    """The records that a cluster without lasting data held when it stopped.

    Args:
        connect: Returns a connection to the cluster, or None if a broker is stopped or paused.
        is_in_memory: Whether the data is lost at every restart, and not only after `Cluster.stop`.
        is_enabled: Whether to measure and warn at all.

    Attributes:
        held: The end offsets of the topics that had records, or None if the brokers could not be asked.
    """

    def __init__(self, connect: Callable[[], Connection | None], *, is_in_memory: bool, is_enabled: bool) -> None:
        self._connect = connect
        self._is_in_memory = is_in_memory
        self._is_enabled = is_enabled
        self.held: dict[str, dict[int, int]] | None = None
        self._seeded: dict[str, dict[int, int]] = {}
        self._only: Collection[str] | None = None

    def measure(self) -> None:
        """Note which topics have records. If the brokers are stopped or paused, the earlier result still applies."""
        if not self._is_enabled:
            return
        try:
            connection = self._connect()
        except (OSError, RuntimeError):  # a new client needs a thread, which Python 3.12 refuses to an atexit handler
            self.held = None
        else:
            self.held = _read(connection) if connection else self.held

    def before_outage(self) -> None:
        """Measure the records if they cannot survive a broker's stop."""
        if self._is_in_memory:
            self.measure()

    def on_seeded(self) -> None:
        """Note the records of the seed, which `Cluster.start` writes again."""
        if self._is_enabled and (connection := self._connect()):
            self._seeded = _read(connection) or {}

    @contextmanager
    def limited_to(self, topics: Collection[str]) -> Iterator[None]:
        """Warn only about these topics during the block."""
        self._only = topics
        try:
            yield
        finally:
            self._only = None

    def warn(self, *, reseeds: bool) -> None:
        """Warn that the cluster restarts empty, unless it is known to lose no record."""
        if not self._is_enabled:
            return
        held, self.held = self.held, None
        lost = self._only
        if held is not None:
            changed = [topic for topic, ends in held.items() if not (reseeds and ends == self._seeded.get(topic))]
            lost = [topic for topic in changed if lost is None or topic in lost]
        if lost is None:
            records = "any records that it had"
        elif lost:
            more = " and others" if len(lost) > MAX_NAMED_TOPICS else ""
            records = f"the records of {', '.join(sorted(lost)[:MAX_NAMED_TOPICS])}{more}"
        else:
            return
        if self._is_in_memory:
            warn_without_failing(
                f"the broker restarted empty, so assertions no longer see {records}. To keep the data, pass "
                "keep_data=True to @pytest.mark.kafka or Cluster. If the loss is intended, pass keep_data=False"
            )
        else:
            warn_without_failing(
                f"the cluster restarted empty, because stop() deleted {records}. Call kill() or restart() instead, or "
                "pass keep_data=True to @pytest.mark.kafka or Cluster"
            )


def _read(connection: Connection) -> dict[str, dict[int, int]] | None:
    with suppress(ClientError, OSError, RuntimeError):  # RuntimeError: a test has closed the client
        return connection.run(_end_offsets(connection.client))
    return None


async def _end_offsets(client: ClusterClient) -> dict[str, dict[int, int]]:
    """Return the end offsets of the application's topics that have records."""
    found, consumer = {}, Consumer(client)
    async with asyncio.timeout(TIME_LIMIT_S):
        for topic in (await client.metadata()).topics:
            if topic.name and not topic.is_internal and topic.name != SCHEMAS_TOPIC:
                ends = await consumer.offsets(topic.name, None, LATEST)
                if ends != await consumer.offsets(topic.name, None, EARLIEST):
                    found[topic.name] = ends
    return found
