"""Transactions broken on purpose: if the simulation does not notice, it is the simulation that is broken.

Owns a list of planted bugs, each a function that patches one decision. They are applied with pytest's monkeypatch (or
anything with its `setattr`), so that nothing stays.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Protocol

from blumfeld.coordinator.group.offset_store import OffsetStore
from blumfeld.coordinator.runtime.decision import NOTHING, Decision
from blumfeld.coordinator.txn.machine import TransactionMachine
from blumfeld.coordinator.txn.state import Transaction
from blumfeld.storage.log import appending


class Patcher(Protocol):
    """pytest.MonkeyPatch, or whatever patches."""

    def setattr(self, target: Any, name: str, value: Any) -> None: ...


def forget_markers_when_the_coordinator_moves(patch: Patcher) -> None:
    """A new coordinator leaves the markers of decided transactions to the one before."""

    def on_loaded(self: TransactionMachine, now_ms: int) -> Decision:
        return original(self, now_ms)._replace(committed=None)

    original = TransactionMachine.on_loaded
    patch.setattr(TransactionMachine, "on_loaded", on_loaded)


def keep_the_epoch_after_a_timeout(patch: Patcher) -> None:
    """A transaction that took too long is aborted, but its producer is not fenced."""

    def abort(self: TransactionMachine, transactional_id: str, found: Transaction, *rest: Any) -> Decision:
        took_too_long = len(rest) == 1  # nobody asked
        epoch = found.producer_epoch - 1 if took_too_long else found.producer_epoch
        return original(self, transactional_id, found._replace(producer_epoch=epoch), *rest)

    original = TransactionMachine._abort
    patch.setattr(TransactionMachine, "_abort", abort)


def show_offsets_before_the_marker(patch: Patcher) -> None:
    """An offset that was committed in a transaction counts at once."""

    def put(self: OffsetStore, group_id: str, topic: str, partition: int, committed: Any, producer_id: int) -> None:
        original(self, group_id, topic, partition, committed, -1)

    original = OffsetStore.put
    patch.setattr(OffsetStore, "put", put)


def send_markers_before_the_end_is_committed(patch: Patcher) -> None:
    """The outcome is told to partitions while another coordinator could still decide otherwise."""

    def prepare(self: TransactionMachine, transactional_id: str, prepared: Transaction, *answers: Any) -> Decision:
        decision = original(self, transactional_id, prepared, *answers)
        then, committed = decision.then, decision.committed
        assert then is not None
        assert committed is not None

        def send_at_once() -> Decision:
            committed()
            return then()

        return decision._replace(then=send_at_once, committed=None)

    original = TransactionMachine._prepare
    patch.setattr(TransactionMachine, "_prepare", prepare)


def leave_markers_in_the_epoch_before(patch: Patcher) -> None:
    """A coordinator that leads on after another one, of which it never heard, takes that for nothing new."""
    patch.setattr(TransactionMachine, "lead_on", lambda self: NOTHING)


def take_records_that_nobody_has_confirmed(patch: Patcher) -> None:
    """A transaction's first batch is written though its end came between the coordinator's word and the write."""
    patch.setattr(appending, "_check_verified", lambda log, batch, verification: None)


PLANTS: dict[Callable[[Patcher], None], int] = {
    forget_markers_when_the_coordinator_moves: 2,
    keep_the_epoch_after_a_timeout: 5,
    show_offsets_before_the_marker: 0,
    send_markers_before_the_end_is_committed: 33,
    leave_markers_in_the_epoch_before: 8,
    take_records_that_nobody_has_confirmed: 5,
}
"""And a seed that notices each. What changes the order of events may have others do so."""
