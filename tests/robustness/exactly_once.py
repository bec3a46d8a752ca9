"""Checks transactions against the output log, the input records and the history that the clients recorded.

Invariants:
- A transaction is visible completely or not at all, matches the result that its client received, and is not left open.
- Each processor handled each input record below its group's committed offsets exactly once, and no record beyond them.
- Records with the same input and output partition keep their order.
- No transaction stays open much longer than its timeout, because that would block consumers.
- read_committed consumers read all committed records and no others, and none before the commit was requested.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from blumfeld.protocol.batch import RecordBatch, iterate_batches
from blumfeld.protocol.records import ControlType, control_type, read_records
from tests.robustness.history import CommittedReadHistory, History, ProcessorHistory, RecordPosition

MAX_OPEN_MS = 20_000
"""How long a transaction may stay open while the cluster is available: its timeout plus one or two elections."""
MAX_EXAMPLES = 5


class TransactionalRecord(NamedTuple):
    """A transactional record and the outcome of its transaction."""

    place: RecordPosition
    value: bytes
    committed: bool | None
    """None while the transaction is open."""
    open_ms: int
    """The time between the record and its transaction marker."""
    ended_ms: int
    """The timestamp of the transaction marker."""

    @property
    def transaction(self) -> tuple[str, int]:
        """The processor's name and the transaction's sequence number."""
        name, number, _, _ = self.value.split(b":")
        return name.decode(), int(number)

    @property
    def source(self) -> tuple[int, int]:
        """The partition and offset of the input record."""
        _, _, partition, offset = self.value.split(b":")
        return int(partition), int(offset)


def read_outcomes(topic: str, partition: int, log: bytes) -> list[TransactionalRecord]:
    """Return the records of a partition in order, each with the outcome from its transaction marker."""
    batches = list(iterate_batches(log))
    ends: dict[int, tuple[bool, int]] = {}
    written: list[TransactionalRecord] = []
    for batch in reversed(batches):
        if batch.is_control:
            ends[batch.producer_id] = control_type(batch) is ControlType.COMMIT, batch.max_timestamp
        else:
            written += reversed(list(_with_outcome(topic, partition, batch, ends)))
    return written[::-1]


def _with_outcome(
    topic: str, partition: int, batch: RecordBatch, ends: dict[int, tuple[bool, int]]
) -> Iterator[TransactionalRecord]:
    committed, at = ends.get(batch.producer_id, (None, batch.max_timestamp))
    for record in read_records(batch, 1 << 24):
        place = topic, partition, record.offset
        yield TransactionalRecord(place, bytes(record.value or b""), committed, at - record.timestamp, at)


def check_transactions(
    history: History, written: list[TransactionalRecord], source: Iterable[RecordPosition]
) -> list[str]:
    """Return the violations of one run. `source` has the positions of at least all input records."""
    violations = []
    left_open = [record for record in written if record.committed is None]
    if left_open:
        violations.append(f"{len(left_open)} records are in transactions that never ended: {left_open[:MAX_EXAMPLES]}")
    for record in sorted(written, key=lambda record: -record.open_ms):
        if record.open_ms <= MAX_OPEN_MS:
            break
        if record.open_ms - history.down_ms(record.ended_ms - record.open_ms, record.ended_ms) > MAX_OPEN_MS:
            violations.append(f"a transaction stood open for {record.open_ms / 1000:.1f} s: {record}")
            break
    sources: defaultdict[str, set[tuple[int, int]]] = defaultdict(set)
    for topic, partition, offset in source:
        sources[topic].add((partition, offset))
    by_processor: defaultdict[str, list[TransactionalRecord]] = defaultdict(list)
    for record in written:
        by_processor[record.transaction[0]].append(record)
    for transforming in history.transformers:
        records = by_processor.pop(transforming.name, [])
        visible = [record for record in records if record.committed]
        violations += transforming.failures[:MAX_EXAMPLES]
        violations += _check_unsent(transforming, records)
        violations += _check_atomic(transforming, visible)
        violations += _check_exactly_once(transforming, visible, sources[transforming.source])
        violations += _check_order(transforming, visible)
    violations += [f"the log has records of the unknown processor {name}" for name in by_processor]
    for reader in history.readers:
        violations += _check_reader(reader, history, written)
    return violations


def _check_unsent(transforming: ProcessorHistory, records: list[TransactionalRecord]) -> list[str]:
    known = transforming.transactions
    errors = [
        record
        for record in records
        if record.transaction[1] >= len(known) or record.source not in known[record.transaction[1]].taken
    ]
    return [f"{transforming.name} never wrote {errors[:MAX_EXAMPLES]}"] if errors else []


def _check_atomic(transforming: ProcessorHistory, visible: list[TransactionalRecord]) -> list[str]:
    violations = []
    counts = Counter(record.transaction[1] for record in visible)
    for number, transaction in enumerate(transforming.transactions):
        count, wanted = counts[number], len(transaction.taken)
        which = f"{transforming.name}'s transaction {number}"
        if count and transaction.committed is False:
            violations.append(f"{which} was aborted, and {count} of its {wanted} records are visible")
        elif count and transaction.committing == float("inf"):
            violations.append(f"{which} was left open, and {count} of its {wanted} records are visible")
        elif count != wanted and (count or transaction.committed):
            violations.append(f"{which} is visible in part: {count} of {wanted} records")
    return violations[:MAX_EXAMPLES]


def _check_exactly_once(
    transforming: ProcessorHistory, visible: list[TransactionalRecord], source: set[tuple[int, int]]
) -> list[str]:
    counts = Counter(record.source for record in visible)
    violations = []
    twice = sorted(place for place, count in counts.items() if count > 1)
    if twice:
        violations.append(f"{transforming.name} transformed {len(twice)} records twice: {twice[:MAX_EXAMPLES]}")
    done = {(partition, offset) for partition, offset in source if offset < transforming.offsets.get(partition, 0)}
    beyond = sorted(counts.keys() - done)
    if beyond:
        violations.append(
            f"{transforming.name} committed no offsets with {len(beyond)} records: {beyond[:MAX_EXAMPLES]}"
        )
    left_out = sorted(done.difference(counts))
    if left_out:
        violations.append(f"{transforming.name} left out {len(left_out)} records: {left_out[:MAX_EXAMPLES]}")
    return violations


def _check_order(transforming: ProcessorHistory, visible: list[TransactionalRecord]) -> list[str]:
    last: dict[tuple[int, int], int] = {}
    for record in visible:
        partition, offset = record.source
        way = partition, record.place[1]
        if offset < last.get(way, -1):
            return [f"{transforming.name}'s records are out of order: {record} comes after offset {last[way]}"]
        last[way] = offset
    return []


def _check_reader(reader: CommittedReadHistory, history: History, written: list[TransactionalRecord]) -> list[str]:
    violations = reader.contradictions[:MAX_EXAMPLES]
    outcomes = {record.place: record for record in written}
    visible = {record.place: record.value for record in written if record.committed}
    errors = sorted(place for place, value in reader.seen.items() if visible.get(place) != value)
    if errors:
        shown = [outcomes.get(place, place) for place in errors[:MAX_EXAMPLES]]
        violations.append(f"{reader.name} saw {len(errors)} records that were never committed: {shown}")
    missed = sorted(visible.keys() - reader.seen.keys())
    if missed:
        violations.append(f"{reader.name} never saw {len(missed)} committed records: {missed[:MAX_EXAMPLES]}")
    transactions = {transforming.name: transforming.transactions for transforming in history.transformers}
    for place in sorted(visible.keys() & reader.seen.keys()):
        name, number = outcomes[place].transaction
        known = transactions.get(name, [])
        if number < len(known) and reader.times[place] < known[number].committing < float("inf"):
            violations.append(f"{reader.name} saw {outcomes[place]} while its transaction was open")
            break
    return violations
