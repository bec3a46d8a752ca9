"""A producer with acks=1 that keeps writing while its leader is cut off.

Its topic has tiny segments and a size limit. Uncommitted tails therefore span several segments, and retention runs
while they exist. The producer also deletes and recreates the topic, so that stale logs meet a new topic ID.
"""

from __future__ import annotations

from contextlib import suppress

from blumfeld.client.errors import RequestFailed
from tests.sim.universe.probe import Identity, Probe

METRICS = "metrics"
CONFIGS = {"internal.segment.bytes": "1024", "retention.bytes": "2000"}


class Flooder(Probe):
    """A producer that makes no assertions itself; the monitor checks how the replicas handle its records."""

    async def live(self) -> None:
        while not await self.attempt_once(self._create_topic):
            pass
        while not self.world.is_ending:
            await self.attempt_once(self._write)
            if self.random.random() < 0.03:
                await self.attempt_once(lambda: self.cluster.delete_topic(METRICS))
                self.world.count("a topic deleted and created again")
                while not await self.attempt_once(self._create_topic):
                    pass
            await self.rest()

    async def _create_topic(self) -> None:
        with suppress(RequestFailed):  # It may exist already; if not, the next deletion is followed by another attempt.
            await self.cluster.create_topic(METRICS, 1, self.world.replicas, CONFIGS)

    async def _write(self) -> None:
        values = [value.ljust(self.random.choice((10, 150))) for value in self.new_values(3)]
        await self.produce((METRICS, 0), self.batch(values, Identity(-1, -1), -1, transactional=False), acks=1)
