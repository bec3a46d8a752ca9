"""One partition's batches on their way: their order, their sequence numbers, and what an answer says of each.

Owns no connection and no clock: told what was sent and answered, it says what may leave next. As Apache Kafka's
producer (KIP-98, KIP-360), but nothing that may have been written is ever numbered anew: its fate is called unknown
where Java's producer would write it a second time.

    waiting ──next_to_send──▶ flying ⇄ on the wire ──▶ a fate

Invariants
- Sequence numbers go up with the order of batches, without a gap but those that `_gap` tells of.
- A batch keeps its number until it is known that the broker has not written it.
- Where one batch has to be sent again, it goes alone, and those behind it after it.
- A broker that knows nothing of a producer takes any number as its first: until one batch is acknowledged, one flies.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass
from enum import Enum, auto
from typing import Final, Generic, NamedTuple, TypeVar

from blumfeld.protocol.errors import ErrorCode

MAX_IN_FLIGHT: Final = 5
"""Brokers remember so many batches of a producer, and know them again."""
LAST_SEQUENCE: Final = 0x7FFFFFFF
LAST_EPOCH: Final = 0x7FFF - 1
"""The one above is the coordinators', to fence with."""

WRITTEN: Final = frozenset({ErrorCode.NONE, ErrorCode.DUPLICATE_SEQUENCE_NUMBER})
OUT_OF_STEP: Final = frozenset(
    {ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, ErrorCode.UNKNOWN_PRODUCER_ID, ErrorCode.INVALID_PRODUCER_EPOCH}
)
"""The broker expects another number. That may pass, where a batch before this one is still to come."""
NOT_WRITTEN: Final = frozenset({ErrorCode.NOT_ENOUGH_REPLICAS, ErrorCode.CORRUPT_MESSAGE, *OUT_OF_STEP})
"""Of the refusals that may pass, those that come before anything is written. After others it may have been."""


class Fate(Enum):
    """What is known of a batch in the end."""

    ACKNOWLEDGED = auto()
    REFUSED = auto()
    """It is not in the log, and will not be."""
    UNKNOWN = auto()
    """It may be in the log, once, or not."""


class Identity(NamedTuple):
    """Who produces; see InitProducerId."""

    producer_id: int
    epoch: int


NOBODY: Final = Identity(-1, -1)
"""A producer whose batches have no numbers."""


@dataclass(slots=True, eq=False, kw_only=True)
class Batch:
    """Records that are written together, or not at all."""

    count: int = 0
    identity: Identity = NOBODY
    sequence: int = -1
    order: int = -1
    """Its place among all that flew."""
    on_wire: bool = False
    was_next: bool = False
    """Whether nothing before it was unanswered when it left."""
    uncertain: bool = False
    """Whether one of its requests may have been carried out without our knowing."""


B = TypeVar("B", bound=Batch)


class Lane(Generic[B]):
    """The batches of one producer for one partition.

    Args:
        identity: NOBODY for a plain producer, whose batches all fly at once; None where it is to be given yet.
        goes_on: whether it begins a new epoch by itself where numbers no longer fit. In a transaction it must not.
    """

    def __init__(self, identity: Identity | None, *, goes_on: bool = True) -> None:
        self.identity = identity
        self.waiting: deque[B] = deque()
        self.flying: list[B] = []
        self._goes_on = goes_on
        self._next = 0
        self._order = 0
        self._is_known = False
        """Whether the broker has acknowledged a batch of this identity."""
        self._gap = -1
        """The last in order that left without an acknowledgement; −1 where a later one was acknowledged."""
        self._is_out_of_step = False

    @property
    def is_busy(self) -> bool:
        """Whether there are batches without a fate."""
        return bool(self.flying or self.waiting)

    @property
    def has_to_send(self) -> bool:
        """Whether any batch is not on the wire."""
        return bool(self.waiting) or any(not batch.on_wire for batch in self.flying)

    def next_to_send(self) -> B | None:
        """The batch that is to leave now; it counts as sent."""
        if self.identity is None or self._must_renumber:
            return None
        returned = next((batch for batch in self.flying if not batch.on_wire), None)
        if self.identity == NOBODY:
            batch = returned or self._take_off()
        elif returned is not None:
            batch = returned if returned is self.flying[0] else None
        elif self._gap < 0 and len(self.flying) < (MAX_IN_FLIGHT if self._is_known else 1):
            batch = self._take_off()
        else:
            batch = None
        if batch is not None:
            batch.on_wire = True
            batch.was_next = batch is self.flying[0]
        return batch

    def _take_off(self) -> B | None:
        if not self.waiting:
            return None
        batch = self.waiting.popleft()
        batch.order = self._order
        self._order += 1
        self._number(batch)
        self.flying.append(batch)
        return batch

    def _number(self, batch: B) -> None:
        assert self.identity is not None
        if self.identity != NOBODY:
            batch.identity, batch.sequence = self.identity, self._next
            self._next = self._next + batch.count & LAST_SEQUENCE

    # --- what became of it -------------------------------------------------------------------------------------

    def answered(self, batch: B, code: ErrorCode) -> Fate | None:
        """What an answer says of a batch; None: it is to be sent again."""
        batch.on_wire = False
        if code in WRITTEN:
            self.flying.remove(batch)
            self._is_known = True
            if batch.order > self._gap:
                self._gap = -1  # what was before it is there, too
            return Fate.ACKNOWLEDGED
        if code in OUT_OF_STEP and batch.identity != NOBODY:
            self._is_out_of_step = self._is_out_of_step or batch.was_next
            return None
        if code.retriable:
            batch.uncertain = batch.uncertain or code not in NOT_WRITTEN
            return None
        batch.uncertain = batch.uncertain or code == ErrorCode.UNKNOWN_SERVER_ERROR
        return self.drop(batch)

    def returned(self, batch: B, *, unseen: bool) -> None:
        """A batch got no answer. `unseen`: it has never left."""
        batch.on_wire = False
        batch.uncertain = batch.uncertain or not unseen

    def drop(self, batch: B) -> Fate:
        """Give a batch up; says what is known of it."""
        if batch in self.waiting:
            self.waiting.remove(batch)
            return Fate.REFUSED
        self.flying.remove(batch)
        if batch.identity != NOBODY:
            self._gap = max(self._gap, batch.order)
        return Fate.UNKNOWN if batch.uncertain or batch.on_wire else Fate.REFUSED

    # --- beginning anew ----------------------------------------------------------------------------------------

    @property
    def _must_renumber(self) -> bool:
        """Whether the broker will take no number that follows: known where it said so, or where nobody is left to ask.

        Not while answers are due: they may tell that a batch was written.
        """
        if self._is_out_of_step:
            return not any(batch.on_wire for batch in self.flying)
        return self._gap >= 0 and not self.flying

    def renumber(self) -> list[tuple[B, Fate]]:
        """Go on with a new epoch where that is needed; returns the batches that it costs, and what is known of them.

        The epoch is this partition's own, as brokers check it; when there is none left, `identity` is None.
        """
        if not self._must_renumber:
            return []
        lost = [batch for batch in self.flying if batch.uncertain] if self._goes_on else [*self.flying, *self.waiting]
        fates = [(batch, self.drop(batch)) for batch in lost]
        if self._goes_on:
            assert self.identity is not None
            producer_id, epoch = self.identity
            self.begin(Identity(producer_id, epoch + 1) if epoch < LAST_EPOCH else None)
        return fates

    def begin(self, identity: Identity | None) -> None:
        """Go on as somebody else, who has written nothing yet. No batch is on the wire."""
        self.waiting.extendleft(reversed(self.flying))
        self.flying.clear()
        self.identity = identity
        self._next, self._gap = 0, -1
        self._is_known = self._is_out_of_step = False
