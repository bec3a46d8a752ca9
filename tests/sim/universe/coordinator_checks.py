"""Check the transaction and group coordinators against their logs and against the partitions that they write to.

Invariants checked
- A transactional ID changes state only as the protocol allows, and its producer epoch never decreases.
- Transactional data is committed only in a partition that was added to an unfinished transaction.
- A marker is committed only after its decision, and a transaction completes only after all of its markers.
- A consumer group never assigns a partition to two members at once, and a generation never decreases.
- An active coordinator's transactions and committed offsets equal those in its log.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from blumfeld.coordinator.group import records as group_records
from blumfeld.coordinator.runtime.shard import State
from blumfeld.coordinator.txn import records as transaction_records
from blumfeld.coordinator.txn.state import TransactionState
from tests.sim.universe.history import Partition, Violation

if TYPE_CHECKING:
    from collections.abc import Iterable

    from blumfeld.coordinator.runtime.decision import LogRecord
    from blumfeld.testing.simulation import SimulatedNode
    from tests.sim.universe.replica_checks import Commit, ReplicaChecks
    from tests.sim.universe.stored import Batch, StoredRecord

OFFSETS_LOG: Partition = ("__consumer_offsets", 0)
TRANSACTIONS_LOG: Partition = ("__transaction_state", 0)

_AT_REST = {TransactionState.EMPTY, TransactionState.ONGOING, TransactionState.PREPARE_ABORT}
_NEXT_STATES = {
    TransactionState.EMPTY: _AT_REST,
    TransactionState.ONGOING: {
        TransactionState.ONGOING,
        TransactionState.PREPARE_COMMIT,
        TransactionState.PREPARE_ABORT,
    },
    TransactionState.PREPARE_COMMIT: {TransactionState.COMPLETE_COMMIT},
    TransactionState.PREPARE_ABORT: {TransactionState.COMPLETE_ABORT},
    TransactionState.COMPLETE_COMMIT: _AT_REST,
    TransactionState.COMPLETE_ABORT: _AT_REST,
}
_OUTCOMES = {TransactionState.PREPARE_COMMIT: True, TransactionState.PREPARE_ABORT: False}

Transaction = tuple[int, int, TransactionState, frozenset[Partition]]
"""Producer ID, producer epoch, state and partitions."""
OffsetKey = tuple[str, str, int]


class CoordinatorChecks:
    """Follows the committed batches of all partitions."""

    def __init__(self, replicas: ReplicaChecks) -> None:
        self._replicas = replicas
        self._transactions: dict[str, Transaction] = {}
        self._added: dict[int, set[Partition]] = {}
        """The partitions of each producer's unfinished transaction."""
        self._decisions: set[tuple[int, int, bool]] = set()
        self._markers: set[tuple[Partition, int, int, bool]] = set()
        self._assignments: dict[str, dict[str, set[tuple[bytes, int]]]] = {}
        self.generations: dict[str, int] = {}
        """The latest committed generation of each classic group."""
        self.offsets: set[tuple[str, int]] = set()
        """(group, offset) of every offset commit that is committed in the log."""
        self._compared: dict[tuple[int, Partition], object] = {}

    def apply(self, commits: list[Commit]) -> None:
        """Check the batches that one node committed in one turn. Their order across partitions is not known."""
        completed: list[Transaction] = []
        added = {producer_id: set(topic_partitions) for producer_id, topic_partitions in self._added.items()}
        for topic_partition, batch, _ in commits:
            for record in () if batch.is_control else batch.records:
                if topic_partition == TRANSACTIONS_LOG:
                    producer_id, _, _, topic_partitions = self._apply_state(record, completed)
                    added.setdefault(producer_id, set()).update(topic_partitions)
                elif topic_partition == OFFSETS_LOG:
                    self._apply_group_record(record)
        for topic_partition, batch, _ in commits:
            if batch.marker is not None:
                decision = batch.producer_id, batch.producer_epoch, batch.marker[0]
                if decision not in self._decisions:
                    raise Violation(
                        f"{topic_partition} has the marker {batch} (commit: {decision[2]}) without such a decision"
                    )
                self._markers.add((topic_partition, *decision))
            elif batch.is_transactional and topic_partition not in added.get(batch.producer_id, ()):
                raise Violation(
                    f"{topic_partition} committed {batch}, but is not part of a transaction of that producer"
                )
        for producer_id, epoch, state, topic_partitions in completed:
            for topic_partition in sorted(topic_partitions):
                still_open = self._replicas.ledgers[topic_partition].model.open.get(producer_id)
                is_marked = (topic_partition, producer_id, epoch, _OUTCOMES[state]) in self._markers
                if not is_marked or (still_open and topic_partition not in self._added.get(producer_id, ())):
                    raise Violation(
                        f"producer {producer_id}:{epoch} completed {state.name} with no marker in {topic_partition}"
                    )

    def committed_state(self, transactional_id: str) -> Transaction | None:
        """Return the latest committed state of a transactional ID."""
        return self._transactions.get(transactional_id)

    def is_ending(self, producer_id: int) -> bool:
        """Return whether a producer's transaction is decided and its markers are being written."""
        return any(found[0] == producer_id and found[2] in _OUTCOMES for found in self._transactions.values())

    def _apply_state(self, record: StoredRecord, completed: list[Transaction]) -> Transaction:
        name, new = _transaction_of(record)
        producer_id, epoch, state, topic_partitions = new
        old = self._transactions.get(name)
        if old is not None:
            is_older = producer_id == old[0] and epoch < old[1]
            reuses_epoch = state is TransactionState.EMPTY and old[2] is not state and new[:2] == old[:2]
            drops_partitions = old[2] is TransactionState.ONGOING and not topic_partitions >= old[3]
            if state not in _NEXT_STATES[old[2]] or is_older or reuses_epoch or drops_partitions:
                raise Violation(f"transactional ID {name} went from {old} to {new}")
            if old[2] in _OUTCOMES:
                completed.append(old)
        if state in _OUTCOMES:
            self._decisions.add((producer_id, epoch, _OUTCOMES[state]))
        self._transactions[name] = new
        self._added[producer_id] = set(topic_partitions)
        return new

    def _apply_group_record(self, record: StoredRecord) -> None:
        decoded = group_records.decode(record.key or b"", record.value)
        assert decoded is not None
        kind = type(decoded.key).__name__
        if kind == "ConsumerGroupCurrentMemberAssignmentKey":
            self._apply_assignment(decoded)
        elif kind == "OffsetCommitKey" and decoded.value is not None:
            self.offsets.add((decoded.key.group, decoded.value.offset))
        elif kind == "GroupMetadataKey":
            previous = self.generations.pop(decoded.key.group, 0)
            if decoded.value is not None:
                self.generations[decoded.key.group] = decoded.value.generation
                if decoded.value.generation < previous:
                    raise Violation(
                        f"group {decoded.key.group} went from generation {previous} back to {decoded.value}"
                    )

    def _apply_assignment(self, decoded: LogRecord) -> None:
        members = self._assignments.setdefault(decoded.key.group_id, {})
        members.pop(decoded.key.member_id, None)
        if decoded.value is not None:
            topics = [*decoded.value.assigned_partitions, *decoded.value.partitions_pending_revocation]
            owned = {(topic.topic_id, index) for topic in topics for index in topic.partitions}
            for other, partitions in members.items():
                if owned & partitions:
                    raise Violation(f"{decoded.key} was assigned a partition that member {other} still owns")
            members[decoded.key.member_id] = owned

    def check_node(self, node: SimulatedNode, *, only_after_loading: bool) -> None:
        """Compare the state of a node's active coordinators with their logs."""
        role = None if node.node is None else node.node.broker
        if role is None:
            return
        for topic_partition, coordinator in ((OFFSETS_LOG, role._groups), (TRANSACTIONS_LOG, role._transactions)):
            shard = None if coordinator is None else coordinator.runtime._shards.get(0)
            if shard is None or shard.state is not State.ACTIVE:
                continue
            if only_after_loading and self._compared.get((node.id, topic_partition)) is shard:
                continue
            partition = role.broker.replicas.partitions_of(topic_partition[0]).get(0)
            if partition is None or not partition.is_leader or partition.log.offline:
                continue
            self._compared[node.id, topic_partition] = shard
            stored = self._replicas.stored(node.id, topic_partition)
            read = _offsets if topic_partition == OFFSETS_LOG else _transactions
            actual, expected = read(shard.machine, stored.batches)
            if actual != expected:
                stored.fail(f"the coordinator has {actual}, but its log has {expected}")


def _transaction_of(record: StoredRecord) -> tuple[str, Transaction]:
    decoded = transaction_records.decode(record.key or b"", record.value)
    assert decoded is not None
    value = decoded.value
    if value is None:
        raise Violation(f"transactional ID {decoded.key.transactional_id} was removed long before its expiration")
    topic_partitions = frozenset(
        (t.topic, index) for t in value.transaction_partitions or () for index in t.partition_ids
    )
    state = TransactionState(value.transaction_status)
    return decoded.key.transactional_id, (value.producer_id, value.producer_epoch, state, topic_partitions)


def _transactions(machine: Any, batches: Iterable[Batch]) -> tuple[object, object]:
    """Return the transactions in the coordinator's memory and in its log."""
    latest = {record.key: record for batch in batches for record in batch.records}
    actual = {
        name: (t.producer_id, t.producer_epoch, t.state, t.partitions) for name, t in machine.transactions.items()
    }
    return actual, dict(map(_transaction_of, latest.values()))


def _offsets(machine: Any, batches: Iterable[Batch]) -> tuple[object, object]:
    """Return the committed and the pending offsets in the coordinator's memory and in its log."""
    latest: dict[bytes | None, StoredRecord] = {}
    pending: dict[int, dict[bytes | None, StoredRecord]] = {}
    for batch in batches:
        if batch.marker is not None:
            ended = pending.pop(batch.producer_id, {})
            for key, record in ended.items() if batch.marker[0] else ():
                latest[key] = max(record, latest.get(key, record))
        elif not batch.is_control and batch.records:
            target = pending.setdefault(batch.producer_id, {}) if batch.is_transactional else latest
            target.update((record.key, record) for record in batch.records)
    store = machine.offsets
    actual = {
        (group, topic, index): committed.offset
        for group in store.groups()
        for topic, partitions in store.of_group(group).items()
        for index, committed in partitions.items()
    }
    actual_pending = sorted((key, committed.offset) for key, committed in store.pending())
    expected_pending = sorted(item for records in pending.values() for item in _offset_items(records.values()))
    return (actual, actual_pending), (dict(_offset_items(latest.values())), expected_pending)


def _offset_items(records: Iterable[StoredRecord]) -> Iterable[tuple[OffsetKey, int]]:
    for record in records:
        decoded = group_records.decode(record.key or b"", record.value)
        if decoded is not None and decoded.value is not None and type(decoded.key).__name__ == "OffsetCommitKey":
            yield (decoded.key.group, decoded.key.topic, decoded.key.partition), decoded.value.offset
