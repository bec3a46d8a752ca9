"""Simulates a current or stale share-partition leader that writes its delivery state to the share coordinator.

It mirrors the broker's share partition without using asyncio tasks.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

from blumfeld.broker.share.acquisition import Acquired, AcquireRequest, acquire
from blumfeld.broker.share.delivery_state import Acknowledgement, DeliveryState, StateUpdate
from blumfeld.broker.share.share_partition import STALE_STATE_ERRORS
from blumfeld.coordinator.share.batches import StateBatch
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.write_share_group_state import WriteShareGroupStateRequest
from tests.sim.shares.checks import require

if TYPE_CHECKING:
    from tests.sim.shares.world import World

_Asked = WriteShareGroupStateRequest.Topic.Partition
_RETRY_BACKOFF_MS = 100


class Leader:
    """The share-partition leader of one leader epoch."""

    def __init__(self, world: World, epoch: int) -> None:
        self.world = world
        self.epoch = epoch
        self.deliveries: DeliveryState | None = None
        self.is_closed = False
        self._state_epoch = 0
        self._is_archiving = False
        self._asking: list[Callable[[ErrorCode], None]] = []
        self._waiting: list[Callable[[ErrorCode], None]] = []
        self._read()

    # Initialization

    def _read(self) -> None:
        if not self.is_closed:
            key, epoch = self.world.key, self.epoch
            self.world.send_to_coordinator(
                lambda machine, ticket, now: machine.read(key, epoch, ticket, now), self._on_state_read
            )

    def _on_state_read(self, response: Any) -> None:
        if self.is_closed or self.deliveries is not None:
            return
        if response is None or isinstance(response, ErrorCode):
            self.world.after(_RETRY_BACKOFF_MS, self._read)
        elif response.error_code:
            self._outdated(ErrorCode(response.error_code), self._read)
        else:
            self._state_epoch = response.state_epoch
            if response.start_offset == -1:
                start = self.world.topic.start
                self._send(StateUpdate(start, 0, []), lambda error: self._begun(error, start))
                return
            saved = [
                StateBatch(b.first_offset, b.last_offset, b.delivery_state, b.delivery_count)
                for b in response.state_batches
            ]
            self._begin(response.start_offset, saved)

    def _begun(self, error: ErrorCode, start: int) -> None:
        if error:
            self._read()
        else:
            self._begin(start, [])

    def _begin(self, start: int, saved: Sequence[StateBatch]) -> None:
        self.deliveries = DeliveryState(start, saved)
        self.deliveries.advance_to_log_start(self.world.topic.start)
        self._archive()

    # Member requests

    def fetch(self, wanted: AcquireRequest) -> list[Acquired]:
        """Acquire records for a member."""
        deliveries, limits, topic = self.deliveries, self.world.limits, self.world.topic
        if deliveries is None:
            return []
        deliveries.advance_to_log_start(topic.start)
        offset = deliveries.next_offset(limits)
        found = None if offset is None else topic.read(offset)
        if found is None:
            return []
        acquired = acquire(deliveries, found, wanted, limits, self.world.now)
        self._schedule_lock_expiry()
        count = sum(part.last - part.first + 1 for part in acquired)
        require(
            not wanted.is_strict or count <= wanted.max_records, f"{count} records for a limit of {wanted.max_records}"
        )
        require(all(part.deliveries <= limits.max_deliveries for part in acquired), f"too many deliveries: {acquired}")
        return acquired

    def acknowledge(
        self, member: str, acknowledgements: list[Acknowledgement], reply: Callable[[ErrorCode], None]
    ) -> None:
        """Apply a member's acknowledgements, and reply once they are written."""
        if self.deliveries is None:
            reply(ErrorCode.NOT_LEADER_OR_FOLLOWER)
            return
        error = self.deliveries.acknowledge(member, acknowledgements, self.world.limits, self.world.now)
        if error or not self.deliveries.has_changes:
            reply(error)
            return
        self._asking.append(reply)
        self._write()

    def release(self, member: str) -> None:
        """Release the records of a member that has left."""
        if self.deliveries is not None:
            self.deliveries.release(member, self.world.limits)
            self._write()

    def close(self) -> None:
        if not self.is_closed:
            self.is_closed = True
            self.deliveries = None
            for reply in (*self._waiting, *self._asking):
                reply(ErrorCode.NOT_LEADER_OR_FOLLOWER)

    def _schedule_lock_expiry(self) -> None:
        due = None if self.deliveries is None else self.deliveries.next_lock_ms
        if due is not None:
            self.world.after(max(due - self.world.now, 0), self._expire)

    def _expire(self) -> None:
        if self.deliveries is None:
            return
        if self.deliveries.expire(self.world.limits, self.world.now):
            self.world.count("lock expired")
            self._archive()
            self._write()
        self._schedule_lock_expiry()

    # The dead letter queue

    def _archive(self) -> None:
        if self.deliveries is None or self._is_archiving:
            return
        letters = self.deliveries.dead_letters(self.world.limits)

        def written(last_offset: int) -> None:
            if self.deliveries is not None:
                self._is_archiving = False
                self.deliveries.archive_dead_letters(letters, last_offset)
                self._archive()
                self._write()

        if letters:
            self._is_archiving = True
            self.world.queue.write(self, letters, written)

    # State writes

    def _write(self) -> None:
        change = None if self.deliveries is None else self.deliveries.take_change()
        if change is not None:
            self._waiting, self._asking = self._asking, []
            self._send(change, self._written)

    def _written(self, error: ErrorCode) -> None:
        if self.deliveries is None:
            return
        waiting, self._waiting = self._waiting, []
        self.deliveries.complete_write(self.world.limits, self.world.now, succeeded=not error)
        self._archive()
        self._schedule_lock_expiry()
        for reply in waiting:
            reply(error)
        if not error or self._asking or self.deliveries.has_acknowledgements:
            self._write()

    def _send(self, change: StateUpdate, then: Callable[[ErrorCode], None], attempts: int = 3) -> None:
        """Write a state change to the share coordinator, trying at most `attempts` times."""
        world = self.world
        asked = _Asked(
            partition=0,
            state_epoch=self._state_epoch,
            leader_epoch=self.epoch,
            start_offset=change.start_offset,
            delivery_complete_count=change.complete_count,
            state_batches=[
                _Asked.StateBatch(
                    first_offset=b.first, last_offset=b.last, delivery_state=b.state, delivery_count=b.deliveries
                )
                for b in change.batches
            ],
        )

        def heard(response: Any) -> None:
            if self.is_closed:
                return
            error = ErrorCode.REQUEST_TIMED_OUT if response is None else response
            if not isinstance(error, ErrorCode):
                error = ErrorCode(error.error_code)
            if error in STALE_STATE_ERRORS:
                self._outdated(error, lambda: None)
            elif error and attempts > 1:
                world.after(_RETRY_BACKOFF_MS, lambda: self._send(change, then, attempts - 1))
            else:
                if error:
                    world.count("state write failed")
                then(error)

        world.send_to_coordinator(lambda machine, ticket, now: machine.write(world.key, asked, ticket, now), heard)

    def _outdated(self, error: ErrorCode, again: Callable[[], None]) -> None:
        """Close after a fencing error, and reinitialize if this is still the current leader."""
        self.world.note("leader", self.epoch, "receives", error.name)
        if self.world.leader is self and error is ErrorCode.FENCED_LEADER_EPOCH:
            require(False, "the newest leader is fenced")
        self.close()
        self.world.replace(self)
        again()
