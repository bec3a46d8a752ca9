"""Simulates a partition with the real producer state and marker validation, but without storing records.

The `__consumer_offsets` partition also uses the real `OffsetStore`. Each write carries a transaction number that only
the simulation sees.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, NamedTuple

from blumfeld.coordinator.group.offset_records import CommittedOffset
from blumfeld.coordinator.group.offset_store import OffsetStore
from blumfeld.protocol.batch import RecordBatch
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.records import Record, build_batch, end_transaction_batch
from blumfeld.storage.log import append
from blumfeld.storage.log.log_validator import AppendRejected
from blumfeld.storage.producer_state.state_manager import ProducerStates, Verification
from tests.sim.transactions.checks import require

if TYPE_CHECKING:
    from blumfeld.coordinator.txn.markers import Markers, TopicPartition
    from tests.sim.transactions.world import World

Reply = Callable[[Any], None]

OFFSETS = ("__consumer_offsets", 0)
OPEN_SEGMENT = SimpleNamespace(txn_index=SimpleNamespace(exists=True, append=lambda aborted: None))


class Write(NamedTuple):
    """A client's single-record batch or offset commit."""

    transaction: int
    transactional_id: str
    producer_id: int
    epoch: int
    sequence: int
    raises_epoch: bool
    """Whether each transaction bumps the epoch and this write adds the partition implicitly (KIP-890)."""


class DataPartition:
    """The leader of a partition that receives transactional writes."""

    origin = "client"
    log_start_offset = 0

    def __init__(self, world: World, topic_partition: TopicPartition) -> None:
        self.world = world
        self.topic_partition = topic_partition
        self.deleted = False
        self.unavailable_until = 0
        self.waiting: dict[int, set[int]] = {}
        """The transactions of each producer ID that have records but no marker yet."""
        self.producers = ProducerStates()
        self.log_end_offset = 0
        self.config = SimpleNamespace(verify_transactions=True)
        self.names_changed = False

    def __repr__(self) -> str:
        return f"{self.topic_partition[0]}-{self.topic_partition[1]}"

    @property
    def is_available(self) -> bool:
        return not self.deleted and self.world.now >= self.unavailable_until

    def write(self, write: Write, reply: Reply) -> None:
        """Handle Produce or TxnOffsetCommit, verifying a transaction's first write with the coordinator."""
        if not self.is_available:
            reply(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION if self.deleted else ErrorCode.NOT_LEADER_OR_FOLLOWER)
            return
        _, transactional_id, producer_id, epoch, sequence, raises = write
        if self.producers.is_fenced(producer_id, epoch):
            reply(ErrorCode.INVALID_PRODUCER_EPOCH)
            return
        guard = self.producers.start_verification(producer_id, epoch, sequence, self.world.now, bumped=raises)
        if guard is None:
            reply(self._take(write, None))
            return

        def confirmed(errors: Mapping[TopicPartition, ErrorCode] | ErrorCode | None) -> None:
            error = (
                errors[self.topic_partition] if isinstance(errors, Mapping) else errors or ErrorCode.NETWORK_EXCEPTION
            )
            reply(self._take(write, guard) if error is ErrorCode.NONE else error)

        self.world.confirm(transactional_id, producer_id, epoch, self.topic_partition, confirmed, add=raises)

    def _take(self, write: Write, guard: Verification | None) -> ErrorCode:
        if not self.is_available:
            return ErrorCode.NOT_LEADER_OR_FOLLOWER
        batch = build_batch(
            [Record(self.log_end_offset, self.world.now, None, b"")],
            base_offset=self.log_end_offset,
            producer_id=write.producer_id,
            producer_epoch=write.epoch,
            base_sequence=write.sequence,
            transactional=True,
        )
        try:
            if self.origin == "client" and append._find_duplicate(self, [RecordBatch(batch)]) is not None:  # type: ignore[arg-type]
                return ErrorCode.NONE
        except AppendRejected as refused:
            return refused.error
        error = self._append(batch, guard)
        self.world.note(self, error.name, "for", write)
        if error is ErrorCode.NONE:
            self.waiting.setdefault(write.producer_id, set()).add(write.transaction)
            self.written(write)
        return error

    def written(self, write: Write) -> None:
        """Handle an appended batch; subclasses override this hook."""

    def mark(self, markers: Markers) -> ErrorCode:
        """Handle WriteTxnMarkers."""
        if not self.is_available:
            return ErrorCode.NOT_LEADER_OR_FOLLOWER
        batch = end_transaction_batch(
            commit=markers.committed,
            base_offset=self.log_end_offset,
            timestamp=self.world.now,
            leader_epoch=0,
            producer_id=markers.producer_id,
            producer_epoch=markers.producer_epoch,
            coordinator_epoch=markers.coordinator_epoch,
        )
        error = self._append(batch, None, markers.transaction_version)
        self.world.note(self, error.name, "for", markers[:6])
        if error is ErrorCode.NONE:
            ended = self.waiting.pop(markers.producer_id, None)
            if ended is not None:
                self.world.checks.marked(self, ended, committed=markers.committed)
            self.marked(markers.producer_id, committed=markers.committed)
        return error

    def marked(self, producer_id: int, *, committed: bool) -> None:
        """Handle an appended marker; subclasses override this hook."""

    def _append(self, data: bytes, guard: Verification | None, transaction_version: int = 0) -> ErrorCode:
        batch = RecordBatch(data)
        origin: Any = "coordinator" if batch.is_control else self.origin
        log: Any = self
        try:
            staged = append._stage(log, [batch], origin, guard, transaction_version)
        except AppendRejected as refused:
            return refused.error
        self.log_end_offset += 1
        append._update_producer_state(log, OPEN_SEGMENT, [batch], staged)  # type: ignore[arg-type]
        self.producers.high_watermark_moved(self.log_end_offset)
        return ErrorCode.NONE


class OffsetsPartition(DataPartition):
    """A `__consumer_offsets` partition with one group, whose committed offset is a transaction number."""

    origin = "coordinator"

    def __init__(self, world: World, topic_partition: TopicPartition) -> None:
        super().__init__(world, topic_partition)
        self.store = OffsetStore()
        self._pending: dict[int, tuple[int, int]] = {}
        self._visible: tuple[int, int] | None = None

    def written(self, write: Write) -> None:
        at = self.log_end_offset - 1
        self.store.put(
            "group", "in", 0, CommittedOffset(write.transaction, -1, "", 0, record_offset=at), write.producer_id
        )
        self._pending[write.producer_id] = at, write.transaction
        self._check()

    def marked(self, producer_id: int, *, committed: bool) -> None:
        self.store.end_transaction(producer_id, committed=committed)
        pending = self._pending.pop(producer_id, None)
        if committed and pending is not None:
            self._visible = max(pending, self._visible or pending)
        self._check()

    def _check(self) -> None:
        seen = self.store.get("group", "in", 0)
        expected = None if self._visible is None else self._visible[1]
        require(
            (seen and seen.offset) == expected,
            f"the group is at transaction {seen and seen.offset}, though the last one committed was {expected}",
        )
