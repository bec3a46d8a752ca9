"""Plants share group bugs to verify that the simulation detects them.

Each function patches one decision through pytest's monkeypatch, or any object with the same `setattr`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from blumfeld.broker.share import delivery_state
from blumfeld.broker.share.delivery_state import DeliveryState, StateUpdate
from blumfeld.broker.share.in_flight_records import RecordState
from blumfeld.coordinator.share import machine as share_machine
from blumfeld.coordinator.share.batches import StateBatch
from blumfeld.coordinator.share.machine import ShareMachine

if TYPE_CHECKING:
    from tests.sim.transactions.planted_bugs import Patcher


def confirm_before_write(patch: Patcher) -> None:
    """Confirm an acknowledgement before it is written to the share coordinator."""

    def acknowledge(self: Any, member: str, acknowledgements: Any, reply: Any) -> None:
        if self.deliveries is not None:
            reply(self.deliveries.acknowledge(member, acknowledgements, self.world.limits, self.world.now))
            self._write()
        else:
            original(self, member, acknowledgements, reply)

    from tests.sim.shares.leader import Leader

    original = Leader.acknowledge
    patch.setattr(Leader, "acknowledge", acknowledge)


def advance_start_too_early(patch: Patcher) -> None:
    """Persist a start offset beyond records that are still in flight."""

    def take_change(self: DeliveryState) -> StateUpdate | None:
        change = original(self)
        if change is None or not self.runs:
            return change
        change.start_offset = max(change.start_offset, next(iter(self.runs)).last + 1)
        return change

    original = DeliveryState.take_change
    patch.setattr(DeliveryState, "take_change", take_change)


def let_stale_writes_win(patch: Patcher) -> None:
    """Resolve conflicting state writes by arrival order instead of delivery count and state."""
    patch.setattr(StateBatch, "rank", property(lambda self: (0, 0)))


def move_start_backwards(patch: Patcher) -> None:
    """Let a delayed write move the start offset backwards."""
    patch.setattr(share_machine, "max", lambda one, other: one, raising=False)


def reset_on_second_initialize(patch: Patcher) -> None:
    """Reset the state when it is initialized a second time."""

    def initialize(self: ShareMachine, key: Any, request: Any, ticket: Any, now_ms: int) -> Any:
        found = self.states.pop(key, None)
        try:
            return original(self, key, request, ticket, now_ms)
        finally:
            if found is not None:
                self.states[key] = found

    original = ShareMachine.initialize
    patch.setattr(ShareMachine, "initialize", initialize)


def read_state_without_fencing(patch: Patcher) -> None:
    """Return the state to a new leader without fencing the previous one."""

    def read(self: ShareMachine, key: Any, leader_epoch: int, ticket: Any, now_ms: int) -> Any:
        decision = original(self, key, -1, ticket, now_ms)
        decision.await_commit = False
        return decision

    original = ShareMachine.read
    patch.setattr(ShareMachine, "read", read)


def forget_locks(patch: Patcher) -> None:
    """Never expire acquisition locks."""

    def expire(self: DeliveryState, limits: Any, now_ms: int) -> bool:
        self.next_lock_ms = None
        return False

    patch.setattr(DeliveryState, "expire", expire)


def archive_too_early(patch: Patcher) -> None:
    """Archive a record one delivery before the limit."""

    def after(run: Any, state: Any, limits: Any) -> Any:
        return original(run, state, limits._replace(max_deliveries=limits.max_deliveries - 1))

    original = delivery_state._after_delivery
    patch.setattr(delivery_state, "_after_delivery", after)


def archive_on_load(patch: Patcher) -> None:
    """Treat the ARCHIVING records of the previous leader as archived, without writing them to the queue."""

    def load(self: DeliveryState, start: int, saved: Any = ()) -> None:
        archiving, archived = RecordState.ARCHIVING, RecordState.ARCHIVED
        original(
            self,
            start,
            [StateBatch(b.first, b.last, archived, b.deliveries) if b.state == archiving else b for b in saved],
        )

    original = DeliveryState.__init__
    patch.setattr(DeliveryState, "__init__", load)


def skip_queue_at_delivery_limit(patch: Patcher) -> None:
    """Archive a record after its last delivery without writing it to the queue."""

    def after(run: Any, state: Any, limits: Any) -> Any:
        return original(run, state, limits._replace(has_dead_letter_queue=False))

    original = delivery_state._after_delivery
    patch.setattr(delivery_state, "_after_delivery", after)


def archive_unwritten_letters(patch: Patcher) -> None:
    """Archive all dead letters after a write that covered only some of them."""
    original = DeliveryState.archive_dead_letters
    patch.setattr(
        DeliveryState, "archive_dead_letters", lambda self, letters, _: original(self, letters, letters[-1].last)
    )


PLANTS: dict[Callable[[Patcher], None], int] = {
    confirm_before_write: 0,
    advance_start_too_early: 0,
    let_stale_writes_win: 0,
    move_start_backwards: 0,
    reset_on_second_initialize: 1,
    read_state_without_fencing: 2,
    forget_locks: 0,
    archive_too_early: 0,
    archive_on_load: 3,
    skip_queue_at_delivery_limit: 0,
    archive_unwritten_letters: 0,
}
"""Each planted bug and a seed that detects it. A change in event order may change these seeds."""
