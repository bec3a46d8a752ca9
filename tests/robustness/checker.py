"""Checks the logs on disk against the history that the clients recorded during a robustness run.

Invariants:
- Replicas are byte-for-byte identical, and offsets have no gaps.
- Replicas of the metadata log, `__consumer_offsets` and `__transaction_state` are identical up to their last common
  batch. Their ends may differ, because the run does not wait for them to catch up. Each replica has its own cleaner,
  so where one has compacted the log, only the records that both have kept must be equal.
- Every record acknowledged to an idempotent acks=all producer is stored once, in order, at its acknowledged offset.
- Every record acknowledged with acks=1 is stored, unless it was acknowledged during or close to a fault.
- Every stored record was sent by a producer.
- Every group has consumed every stored record at least once, and no other record.
- Transactions are atomic and exactly-once, and consumers read only committed ones (`exactly_once.py`).
"""

from __future__ import annotations

from collections import Counter
from itertools import combinations
from pathlib import Path
from typing import NamedTuple

from blumfeld.protocol.batch import RecordBatch, iterate_batches
from blumfeld.protocol.records import read_records
from blumfeld.storage.directories.checkpoint import CLEANER_OFFSETS, decode_offsets
from tests.robustness.exactly_once import TransactionalRecord, check_transactions, read_outcomes
from tests.robustness.history import Fault, GroupHistory, History, ProducerHistory, RecordPosition
from tests.robustness.workload import parse

BEFORE_S = 2.25
"""The window before a fault in which an acks=1 record may still be unreplicated. A lagging follower leaves the ISR
after replica.lag.time.max.ms, which the leader checks twice per period.
"""
AFTER_S = 6.0
"""The window after a fault in which a deposed leader may still accept acks=1 records, or in which late heartbeats on a
busy machine may depose a leader.
"""
INTERNAL = ("__cluster_metadata-0", "__consumer_offsets-*", "__transaction_state-*")
MAX_EXAMPLES = 5

Batches = dict[tuple[int, int], RecordBatch]
"""The batches of a replica, by base offset and leader epoch."""


class CheckResult(NamedTuple):
    """The violations and record counts that `check` found."""

    violations: list[str]
    records: int
    acks_1_lost: int
    """The number of lost acks=1 records."""
    acks_1_records: int
    """The number of records acknowledged with acks=1."""


def check(history: History, directories: list[Path], partitions: dict[str, int]) -> CheckResult:
    """Check one run, given the data directories of the stopped nodes and the partition count of each topic."""
    violations = [f"{what} ({count} times)" if count > 1 else what for what, count in Counter(history.broken).items()]
    content: dict[RecordPosition, bytes] = {}
    written: list[TransactionalRecord] = []
    targets = {transformer.target for transformer in history.transformers}
    for topic, count in partitions.items():
        for partition in range(count):
            logs = [_log(directory, f"{topic}-{partition}") for directory in directories]
            violations += _differences(f"{topic}-{partition}", logs)
            longest = max(logs, key=len)
            found, complaints = _records(topic, partition, longest)
            if topic in targets:
                written += read_outcomes(topic, partition, longest)
            else:
                content |= found
            violations += complaints
    for pattern in INTERNAL:
        for name in sorted({path.name for directory in directories for path in directory.glob(pattern)}):
            if name.rpartition("-")[2].isdecimal():  # not a stray or deleted log
                violations += _check_divergence(name, directories)
    lost = tail = 0
    for producing in history.producers:
        if producing.exact:
            violations += _exactly_once(producing, content)
        else:
            gone, outside = _check_acks_1(producing, content, history.faults)
            lost += gone
            tail += len(producing.acks)
            violations += outside
    violations += _check_unsent(history.producers, content)
    for group in history.groups:
        violations += _check_consumed(group, content)
    violations += check_transactions(history, written, content)
    return CheckResult(violations, len(content) + len(written), lost, tail)


# Logs


def _log(directory: Path, name: str) -> bytes:
    return b"".join(path.read_bytes() for path in sorted((directory / name).glob("*.log")))


def _differences(name: str, logs: list[bytes]) -> list[str]:
    if all(log == logs[0] for log in logs):
        return []
    ends = [_end(log) for log in logs]
    at = next((n for n, parts in enumerate(zip(*logs, strict=False)) if len(set(parts)) > 1), min(map(len, logs)))
    return [f"{name}: replicas differ from byte {at} on; they end at {ends} ({[len(log) for log in logs]} bytes)"]


def _cleaned_to(directory: Path, name: str) -> int:
    """Return the offset below which the cleaner may have rewritten a replica."""
    checkpoint = directory / CLEANER_OFFSETS
    topic, _, partition = name.rpartition("-")
    return decode_offsets(checkpoint.read_bytes()).get((topic, int(partition)), 0) if checkpoint.exists() else 0


def _changed_records(first: Batches, second: Batches, end: int) -> list[tuple[int, int]]:
    """Return the offset and leader epoch of each record below `end` that two replicas have, but not alike."""
    ours, theirs = (
        {
            record.offset: (epoch, record)
            for (base_offset, epoch), batch in batches.items()
            if base_offset < end
            for record in read_records(batch)
        }
        for batches in (first, second)
    )
    return [(offset, ours[offset][0]) for offset in ours.keys() & theirs.keys() if ours[offset] != theirs[offset]]


def _check_divergence(name: str, directories: list[Path]) -> list[str]:
    """Report replicas that diverge before a batch that both have with the same offset and leader epoch."""
    histories = [
        {(batch.base_offset, batch.leader_epoch): batch for batch in iterate_batches(_log(directory, name))}
        for directory in directories
    ]
    cleaned_to = max(_cleaned_to(directory, name) for directory in directories)
    violations = []
    for (one, first), (two, second) in combinations(enumerate(histories, 1), 2):
        common = first.keys() & second.keys()
        if not common:
            continue
        start, end = max(min(first)[0], min(second)[0], cleaned_to), max(common)[0]
        kept = [
            {at: bytes(batch.view) for at, batch in history.items() if start <= at[0] <= end}
            for history in (first, second)
        ]
        differing = [at for at in kept[0].keys() | kept[1].keys() if kept[0].get(at) != kept[1].get(at)]
        differing = sorted(differing + _changed_records(first, second, cleaned_to))
        if differing:
            violations.append(
                f"{name}: replicas {one} and {two} share {max(common)} and differ at {differing[:MAX_EXAMPLES]}"
            )
    return violations


def _end(log: bytes) -> int:
    return max((batch.next_offset for batch in iterate_batches(log)), default=0)


def _records(topic: str, partition: int, log: bytes) -> tuple[dict[RecordPosition, bytes], list[str]]:
    found: dict[RecordPosition, bytes] = {}
    violations = []
    expected = 0
    for batch in iterate_batches(log):
        if batch.base_offset != expected or not batch.is_valid_crc():
            violations.append(f"{topic}-{partition}: expected a valid batch at offset {expected}, found {batch}")
        expected = batch.next_offset
        if batch.is_control:
            continue
        for record in read_records(batch, 1 << 24):
            assert record.value is not None
            found[topic, partition, record.offset] = bytes(record.value)
    return found, violations


# Produced records


def _exactly_once(producing: ProducerHistory, content: dict[RecordPosition, bytes]) -> list[str]:
    violations = [f"{producing.name}: {failure}" for failure in producing.failures[:MAX_EXAMPLES]]
    numbers: dict[int, list[int]] = {partition: [] for partition in producing.sent}
    for (topic, partition, _), value in content.items():  # Offsets ascend within each partition.
        if topic == producing.topic:
            name, intended, number = parse(value)
            if name == producing.name:
                numbers[partition].append(number)
                if intended != partition:
                    violations.append(f"{name}: a record for partition {intended} is in {partition}")
    for partition, found in numbers.items():
        wanted = producing.sent[partition]
        if found == list(range(wanted)):
            continue
        where = f"{producing.name} in partition {partition}"
        missing = sorted(set(range(wanted)).difference(found))
        duplicated = sorted({n for n in found if found.count(n) > 1}) if len(found) > len(set(found)) else []
        if missing:
            violations.append(f"{where}: {len(missing)} of {wanted} records are lost: {missing[:MAX_EXAMPLES]}")
        if duplicated:
            violations.append(f"{where}: {len(duplicated)} records are duplicated: {duplicated[:MAX_EXAMPLES]}")
        if found != sorted(found):
            violations.append(f"{where}: records are out of order")
    errors = [ack for ack in producing.acks if ack.place[2] >= 0 and content.get(ack.place) != ack.value]
    if errors:
        first = errors[0]
        violations.append(
            f"{producing.name}: {len(errors)} records are not at their acknowledged offsets: {first.place} "
            f"holds {content.get(first.place, b'nothing')[:40]!r}, expected {first.value[:40]!r}"
        )
    return violations


def _check_acks_1(
    producing: ProducerHistory, content: dict[RecordPosition, bytes], faults: list[Fault]
) -> tuple[int, list[str]]:
    present = {value for place, value in content.items() if place[0] == producing.topic}
    lost = [ack for ack in producing.acks if ack.value not in present]
    outside = [ack for ack in lost if not any(_may_lose(fault, ack.time) for fault in faults)]
    if not outside:
        return len(lost), []
    first = outside[0]
    return len(lost), [
        (
            f"{producing.name}: {len(outside)} records acknowledged with acks=1 are lost though there was no fault:"
            f" {first.value[:40]!r} at {first.place}"
        )
    ]


def _may_lose(fault: Fault, time: float) -> bool:
    return fault.since - BEFORE_S <= time <= fault.until + AFTER_S


def _check_unsent(producers: list[ProducerHistory], content: dict[RecordPosition, bytes]) -> list[str]:
    sent = {producing.name: producing.sent for producing in producers}
    violations = []
    for place, value in content.items():
        name, partition, number = parse(value)
        if name not in sent or number >= sent[name][partition]:
            violations.append(f"no producer sent the record at {place}: {value[:40]!r}")
    return violations[:MAX_EXAMPLES]


# Consumed records


def _check_consumed(group: GroupHistory, content: dict[RecordPosition, bytes]) -> list[str]:
    violations = group.contradictions[:MAX_EXAMPLES]
    missed = sorted(set(content).difference(group.seen))
    if missed:
        violations.append(f"{group.name}: {len(missed)} records were never seen: {missed[:MAX_EXAMPLES]}")
    errors = sorted(place for place, value in group.seen.items() if content.get(place) != value)
    if errors:
        at = errors[0]
        violations.append(
            f"{group.name}: {len(errors)} records were seen that are not in the log: at {at} it saw"
            f" {group.seen[at][:40]!r}, there is {content.get(at, b'nothing')[:40]!r}"
        )
    return violations
