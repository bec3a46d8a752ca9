"""Plants transaction bugs to verify that the simulation detects them.

Each function patches one decision through pytest's monkeypatch, or any object with the same `setattr`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Protocol

from blumfeld.coordinator.group.offset_store import OffsetStore
from blumfeld.coordinator.runtime.decision import NOTHING, Decision
from blumfeld.coordinator.txn.state import Transaction
from blumfeld.coordinator.txn.transaction_state_manager import TransactionMachine
from blumfeld.storage.log import append


class Patcher(Protocol):
    """The part of pytest.MonkeyPatch that planted bugs use."""

    def setattr(self, target: Any, name: str, value: Any) -> None: ...


def forget_markers_when_the_coordinator_moves(patch: Patcher) -> None:
    """Do not resend the markers of prepared transactions when a new coordinator loads."""

    def on_loaded(self: TransactionMachine, now_ms: int) -> Decision:
        decision = original(self, now_ms)
        return Decision(decision.records, decision.responses, atomic=decision.atomic, then=decision.then)

    original = TransactionMachine.on_loaded
    patch.setattr(TransactionMachine, "on_loaded", on_loaded)


def keep_the_epoch_after_a_timeout(patch: Patcher) -> None:
    """Abort a timed-out transaction without fencing its producer."""

    def abort(self: TransactionMachine, transactional_id: str, found: Transaction, *rest: Any) -> Decision:
        took_too_long = len(rest) == 1  # No request caused this abort.
        epoch = found.producer_epoch - 1 if took_too_long else found.producer_epoch
        return original(self, transactional_id, found._replace(producer_epoch=epoch), *rest)

    original = TransactionMachine._abort
    patch.setattr(TransactionMachine, "_abort", abort)


def show_offsets_before_the_marker(patch: Patcher) -> None:
    """Make a transactional offset commit visible before its marker."""

    def put(self: OffsetStore, group_id: str, topic: str, partition: int, committed: Any, producer_id: int) -> None:
        original(self, group_id, topic, partition, committed, -1)

    original = OffsetStore.put
    patch.setattr(OffsetStore, "put", put)


def send_markers_before_the_end_is_committed(patch: Patcher) -> None:
    """Send markers before the prepare record is committed."""

    def prepare(self: TransactionMachine, transactional_id: str, prepared: Transaction, *answers: Any) -> Decision:
        decision = original(self, transactional_id, prepared, *answers)
        then, committed = decision.then, decision.committed
        assert then is not None
        assert committed is not None

        def send_at_once() -> Decision:
            committed()
            return then()

        decision.then, decision.committed = send_at_once, None
        return decision

    original = TransactionMachine._prepare
    patch.setattr(TransactionMachine, "_prepare", prepare)


def keep_markers_of_old_epoch(patch: Patcher) -> None:
    """Do not resend markers in the new epoch when a coordinator continues after a missed epoch."""
    patch.setattr(TransactionMachine, "resend_markers", lambda self: NOTHING)


def skip_verification_guard(patch: Patcher) -> None:
    """Accept a transaction's first batch although the transaction ended after its verification."""
    patch.setattr(append, "_check_verified", lambda log, batch, verification: None)


PLANTS: dict[Callable[[Patcher], None], int] = {
    forget_markers_when_the_coordinator_moves: 2,
    keep_the_epoch_after_a_timeout: 5,
    show_offsets_before_the_marker: 0,
    send_markers_before_the_end_is_committed: 33,
    keep_markers_of_old_epoch: 8,
    skip_verification_guard: 5,
}
"""Each planted bug and a seed that detects it. A change in event order may change these seeds."""
