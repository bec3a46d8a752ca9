"""Models a share group's dead letter queue, which stores the batches that the broker's real code builds."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from blumfeld.broker.share.dead_letter_batch import Source, build_dead_letter_batch
from blumfeld.broker.share.delivery_state import DeadLetters
from blumfeld.protocol.batch import RecordBatch
from blumfeld.protocol.records import read_records

if TYPE_CHECKING:
    from tests.sim.shares.leader import Leader
    from tests.sim.shares.world import World

_SOURCE = Source("group", "topic", 0)
_MAX_BYTES = 1_000
"""Room for three records, so that most writes cover only some of the dead letters."""
_RETRY_BACKOFF_MS = 300


class Queue:
    """A queue whose writes can fail or lose their response. If `can_break` is set, it is sometimes invalid."""

    def __init__(self, world: World, *, can_break: bool) -> None:
        self._world = world
        self._can_break = can_break

    def write(self, leader: Leader, letters: Sequence[DeadLetters], then: Callable[[int], None]) -> None:
        """Write one batch, retrying until the leader closes, and call `then` with the last offset handled."""
        world = self._world

        def retry() -> None:
            if leader.is_closed:
                world.count("queue write interrupted")
            else:
                self.write(leader, letters, then)

        def append() -> None:
            batch = build_dead_letter_batch(_SOURCE, letters, None, _MAX_BYTES, world.now)
            for record in read_records(RecordBatch(batch.data)):
                offset = int(dict(record.headers)["__dlq.errors.offset"] or b"")
                world.checks.enqueue(offset, world.limits.max_deliveries)
            world.note("leader", leader.epoch, "queues", letters, "up to", batch.last_offset)
            if world.should_inject("response lost"):
                world.after(_RETRY_BACKOFF_MS, retry)
            else:
                world.after(world.delay_ms(), lambda: then(batch.last_offset))

        if self._can_break and world.should_inject("queue invalid"):
            world.checks.logged.update(offset for part in letters for offset in range(part.first, part.last + 1))
            world.after(0, lambda: then(letters[-1].last))
        elif world.should_inject("queue unavailable"):
            world.after(_RETRY_BACKOFF_MS, retry)
        else:
            world.after(world.delay_ms(), append)
