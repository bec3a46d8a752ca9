"""Plants share group bugs to verify that the simulation detects them.

Each function patches one decision through pytest's monkeypatch, or any object with the same `setattr`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from blumfeld.broker.share import delivery_state
from blumfeld.broker.share.delivery_state import Change, Deliveries
from blumfeld.coordinator.share import machine as share_machine
from blumfeld.coordinator.share.batches import StateBatch
from blumfeld.coordinator.share.machine import ShareMachine

if TYPE_CHECKING:
    from tests.sim.transactions.plants import Patcher


def answer_before_it_is_written(patch: Patcher) -> None:
    """Confirm an acknowledgement before it is written to the share coordinator."""

    def acknowledge(self: Any, member: str, words: Any, reply: Any) -> None:
        if self.deliveries is not None:
            reply(self.deliveries.acknowledge(member, words, self.world.limits, self.world.now))
            self._write()
        else:
            original(self, member, words, reply)

    from tests.sim.shares.leader import Leader

    original = Leader.acknowledge
    patch.setattr(Leader, "acknowledge", acknowledge)


def forget_what_lies_before_the_start(patch: Patcher) -> None:
    """Persist a start offset beyond records that are still in flight."""

    def take_change(self: Deliveries) -> Change | None:
        change = original(self)
        if change is None or not self.runs:
            return change
        return change._replace(start_offset=max(change.start_offset, next(iter(self.runs)).last + 1))

    original = Deliveries.take_change
    patch.setattr(Deliveries, "take_change", take_change)


def let_late_words_count(patch: Patcher) -> None:
    """Resolve conflicting state writes by arrival order instead of delivery count and state."""
    patch.setattr(StateBatch, "rank", property(lambda self: (0, 0)))


def bring_back_what_is_done_with(patch: Patcher) -> None:
    """Let a delayed write move the start offset backwards."""
    patch.setattr(share_machine, "max", lambda one, other: one, raising=False)


def begin_anew_what_has_begun(patch: Patcher) -> None:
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


def answer_readers_before_others_are_fenced(patch: Patcher) -> None:
    """Return the state to a new leader without fencing the previous one."""

    def read(self: ShareMachine, key: Any, leader_epoch: int, ticket: Any, now_ms: int) -> Any:
        return original(self, key, -1, ticket, now_ms)._replace(settled=False)

    original = ShareMachine.read
    patch.setattr(ShareMachine, "read", read)


def forget_locks(patch: Patcher) -> None:
    """Never expire acquisition locks."""

    def expire(self: Deliveries, limits: Any, now_ms: int) -> bool:
        self.next_lock_ms = None
        return False

    patch.setattr(Deliveries, "expire", expire)


def give_up_too_early(patch: Patcher) -> None:
    """Archive a record one delivery before the limit."""

    def after(run: Any, state: Any, limits: Any) -> Any:
        return original(run, state, limits._replace(max_deliveries=limits.max_deliveries - 1))

    original = delivery_state._after_delivery
    patch.setattr(delivery_state, "_after_delivery", after)


PLANTS: dict[Callable[[Patcher], None], int] = {
    answer_before_it_is_written: 0,
    forget_what_lies_before_the_start: 0,
    let_late_words_count: 1,
    bring_back_what_is_done_with: 1,
    begin_anew_what_has_begun: 0,
    answer_readers_before_others_are_fenced: 0,
    forget_locks: 0,
    give_up_too_early: 0,
}
"""Each planted bug and a seed that detects it. A change in event order may change these seeds."""
