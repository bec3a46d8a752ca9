"""Ordering, sequence numbers and retry decisions for the batches of one partition (KIP-98, KIP-360).

This state machine does no I/O. Unlike the Java producer, it never gives a new sequence number to a batch that may
already have been written. Such a batch completes with the status UNKNOWN instead of being duplicated.

A batch moves from `waiting` to `in_flight`, is sent one or more times, and ends with a `DeliveryStatus`.

Invariants:
- Sequence numbers increase in batch order, and only a dropped batch can leave a gap. `_gap` holds the index, in send
  order, of the latest dropped batch.
- A batch keeps its sequence number until it is known that the broker has not written the batch.
- A batch with a sequence number is retried only when it is the oldest batch in flight. No new batch is sent while a
  retry is waiting to be sent.
- A broker accepts any first sequence number from an unknown producer, so only one batch is in flight until the first
  acknowledgement.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass
from enum import Enum, auto
from typing import Final, Generic, NamedTuple, TypeVar

from blumfeld.protocol.errors import ErrorCode

MAX_IN_FLIGHT: Final = 5
"""The number of batches per producer that a broker remembers for duplicate detection."""
MAX_SEQUENCE: Final = 0x7FFFFFFF
MAX_EPOCH: Final = 0x7FFF - 1
"""The highest usable epoch. The coordinator reserves the next one for fencing."""

WRITTEN: Final = frozenset({ErrorCode.NONE, ErrorCode.DUPLICATE_SEQUENCE_NUMBER})
SEQUENCE_ERRORS: Final = frozenset(
    {ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, ErrorCode.UNKNOWN_PRODUCER_ID, ErrorCode.INVALID_PRODUCER_EPOCH}
)
"""The error codes that report an unexpected sequence number or producer epoch.

A retry may succeed once an earlier batch has arrived.
"""
NOT_WRITTEN: Final = frozenset({ErrorCode.NOT_ENOUGH_REPLICAS, ErrorCode.CORRUPT_MESSAGE, *SEQUENCE_ERRORS})
"""The retriable errors that guarantee that the batch was not written."""
TOO_LARGE: Final = frozenset({ErrorCode.MESSAGE_TOO_LARGE, ErrorCode.RECORD_LIST_TOO_LARGE})
"""The errors after which the records of a batch can be sent again in smaller batches."""


class DeliveryStatus(Enum):
    """The final delivery status of a batch."""

    ACKNOWLEDGED = auto()
    REJECTED = auto()
    """The batch is not in the log and never will be."""
    UNKNOWN = auto()
    """The batch may or may not have been written to the log. It was not written more than once."""


class ProducerIdAndEpoch(NamedTuple):
    """A producer ID and epoch, as returned by InitProducerId."""

    producer_id: int
    epoch: int


NO_PRODUCER_ID: Final = ProducerIdAndEpoch(-1, -1)
"""The identity of a non-idempotent producer, whose batches have no sequence numbers."""


@dataclass(slots=True, eq=False, kw_only=True)
class Batch:
    """The delivery state of a record batch. The broker writes either all of the batch's records or none."""

    count: int = 0
    identity: ProducerIdAndEpoch = NO_PRODUCER_ID
    sequence: int = -1
    order: int = -1
    """The position of the batch in the send order of its partition."""
    on_wire: bool = False
    was_oldest: bool = False
    """Whether the batch was the oldest one in flight when it was sent."""
    uncertain: bool = False
    """Whether an earlier attempt may have written the batch without an acknowledgement."""


B = TypeVar("B", bound=Batch)


class PartitionQueue(Generic[B]):
    """The queued and in-flight batches of one producer for one partition.

    Args:
        identity: The producer ID and epoch, or None if they are not yet known. With NO_PRODUCER_ID, the number of
            batches in flight is unlimited.
        may_bump_epoch: Whether to bump the epoch locally after a sequence error. Must be false for transactions.
    """

    def __init__(self, identity: ProducerIdAndEpoch | None, *, may_bump_epoch: bool = True) -> None:
        self.identity = identity
        self.waiting: deque[B] = deque()
        self.in_flight: list[B] = []
        self._may_bump_epoch = may_bump_epoch
        self._next_sequence = 0
        self._order = 0
        self._has_acknowledgement = False
        """Whether the broker has acknowledged a batch with the current producer ID and epoch."""
        self._gap = -1
        """The index, in send order, of the latest batch that was dropped without an acknowledgement, or -1.

        Such a batch may leave a gap in the sequence numbers. The value is reset when a later batch is acknowledged.
        """
        self._has_sequence_error = False

    @property
    def is_busy(self) -> bool:
        """Whether any batch has no final status yet."""
        return bool(self.in_flight or self.waiting)

    @property
    def has_unsent(self) -> bool:
        """Whether any batch is waiting to be sent or retried."""
        return bool(self.waiting) or any(not batch.on_wire for batch in self.in_flight)

    def next_to_send(self) -> B | None:
        """Return the next batch that may be sent, if any, and mark it as sent."""
        if self.identity is None or self._needs_new_epoch:
            return None
        retry = next((batch for batch in self.in_flight if not batch.on_wire), None)
        if self.identity == NO_PRODUCER_ID:
            batch = retry or self._dequeue()
        elif retry is not None:
            batch = retry if retry is self.in_flight[0] else None
        elif self._gap < 0 and len(self.in_flight) < (MAX_IN_FLIGHT if self._has_acknowledgement else 1):
            batch = self._dequeue()
        else:
            batch = None
        if batch is not None:
            batch.on_wire = True
            batch.was_oldest = batch is self.in_flight[0]
        return batch

    def _dequeue(self) -> B | None:
        if not self.waiting:
            return None
        batch = self.waiting.popleft()
        batch.order = self._order
        self._order += 1
        self._assign_sequence(batch)
        self.in_flight.append(batch)
        return batch

    def _assign_sequence(self, batch: B) -> None:
        assert self.identity is not None
        if self.identity != NO_PRODUCER_ID:
            batch.identity, batch.sequence = self.identity, self._next_sequence
            self._next_sequence = self._next_sequence + batch.count & MAX_SEQUENCE

    # --- Responses ---

    def on_response(self, batch: B, code: ErrorCode) -> DeliveryStatus | None:
        """Process the response for a batch. Return its final status, or None if the batch must be retried."""
        batch.on_wire = False
        if code in WRITTEN:
            self.in_flight.remove(batch)
            self._has_acknowledgement = True
            if batch.order > self._gap:
                self._gap = -1  # The broker has all earlier sequence numbers, so there is no gap.
            return DeliveryStatus.ACKNOWLEDGED
        if code in SEQUENCE_ERRORS and batch.identity != NO_PRODUCER_ID:
            self._has_sequence_error = self._has_sequence_error or batch.was_oldest
            return None
        if code.retriable:
            batch.uncertain = batch.uncertain or code not in NOT_WRITTEN
            return None
        if code in TOO_LARGE and not batch.uncertain and batch.order == self._order - 1:
            # No later batch has a sequence number, so the next batch can reuse these. A gap would end a transaction.
            self.in_flight.remove(batch)
            self._next_sequence = batch.sequence
            return DeliveryStatus.REJECTED
        batch.uncertain = batch.uncertain or code == ErrorCode.UNKNOWN_SERVER_ERROR
        return self.drop(batch)

    def on_no_response(self, batch: B, *, never_sent: bool) -> None:
        """Record that a batch got no response. `never_sent` is true if the request was not written to the network."""
        batch.on_wire = False
        batch.uncertain = batch.uncertain or not never_sent

    def drop(self, batch: B) -> DeliveryStatus:
        """Stop trying to deliver a batch and return its final status."""
        if batch in self.waiting:
            self.waiting.remove(batch)
            return DeliveryStatus.REJECTED
        self.in_flight.remove(batch)
        if batch.identity != NO_PRODUCER_ID:
            self._gap = max(self._gap, batch.order)
        return DeliveryStatus.UNKNOWN if batch.uncertain or batch.on_wire else DeliveryStatus.REJECTED

    # --- Epoch bumps ---

    @property
    def _needs_new_epoch(self) -> bool:
        """Whether the producer needs a new epoch to restart its sequence numbers.

        A restart is needed if the broker rejected a sequence number, or if a dropped batch may have left a gap. Even
        then, this property is false until all pending responses have arrived, because a response may show that a batch
        was written.
        """
        if self._has_sequence_error:
            return not any(batch.on_wire for batch in self.in_flight)
        return self._gap >= 0 and not self.in_flight

    def bump_epoch_if_needed(self) -> list[tuple[B, DeliveryStatus]]:
        """Bump the producer epoch if the partition's sequence numbers must restart.

        Return the batches that are dropped as a result, each with its final status. Batches that the broker may already
        have written are dropped, because resending them in a new epoch could duplicate them. If `may_bump_epoch` is
        false, the epoch stays the same and all batches are dropped. If the epoch is already at its maximum, `identity`
        becomes None, so a new producer ID is needed.
        """
        if not self._needs_new_epoch:
            return []
        lost = (
            [batch for batch in self.in_flight if batch.uncertain]
            if self._may_bump_epoch
            else [*self.in_flight, *self.waiting]
        )
        statuses = [(batch, self.drop(batch)) for batch in lost]
        if self._may_bump_epoch:
            assert self.identity is not None
            producer_id, epoch = self.identity
            self.begin(ProducerIdAndEpoch(producer_id, epoch + 1) if epoch < MAX_EPOCH else None)
        return statuses

    def begin(self, identity: ProducerIdAndEpoch | None) -> None:
        """Switch to a new producer ID or epoch, and restart the partition's sequence numbers at 0.

        Call this only when no Produce request for the partition is waiting for a response.
        """
        self.waiting.extendleft(reversed(self.in_flight))
        self.in_flight.clear()
        self.identity = identity
        self._next_sequence, self._gap = 0, -1
        self._has_acknowledgement = self._has_sequence_error = False
