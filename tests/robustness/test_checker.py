"""Tests that the robustness and churn checkers detect each kind of violation."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import pytest

from blumfeld.coordinator.group.consumer import records as consumer_records
from blumfeld.coordinator.group.consumer.group import ConsumerGroup
from blumfeld.coordinator.group.consumer.member import ConsumerMember
from blumfeld.coordinator.group.records import tombstone
from blumfeld.coordinator.group.streams import records as streams_records
from blumfeld.coordinator.group.streams.member import StreamsMember
from blumfeld.coordinator.group.streams.tasks import Owned
from blumfeld.coordinator.runtime.decision import LogRecord
from blumfeld.protocol.batch import iterate_batches
from blumfeld.protocol.records import Record, build_batch, end_transaction_batch
from blumfeld.storage.directories.checkpoint import CLEANER_OFFSETS, encode_offsets
from tests.robustness.checker import check
from tests.robustness.exactly_once import MAX_OPEN_MS, check_transactions, read_outcomes
from tests.robustness.history import (
    Ack,
    CommittedReadHistory,
    Fault,
    GroupHistory,
    History,
    ProcessorHistory,
    ProducerHistory,
    RecordPosition,
    Transaction,
)
from tests.robustness.owners import check_owners
from tests.robustness.transformers import value_of as transformed
from tests.robustness.workload import value_of

NODES = 3
COUNT = 20


class Run:
    """A valid run of two producers with one partition each, which the tests then corrupt."""

    def __init__(self, home: Path) -> None:
        self.home = home
        self.exact = [value_of("exact-producer", 0, n) for n in range(COUNT)]
        self.loose = [value_of("loose-producer", 0, n) for n in range(COUNT)]
        self.history = History()
        self.group = GroupHistory("group")
        self.history.groups.append(self.group)
        self.history.faults.append(Fault("kill", "broker 1", 100.0, 101.0))
        for name, topic, values in (("exact-producer", "exact", self.exact), ("loose-producer", "loose", self.loose)):
            producing = ProducerHistory(name, topic, topic == "exact", sent=Counter({0: COUNT}))
            producing.acks = [Ack((topic, 0, n), value, 50.0 + n) for n, value in enumerate(values)]
            self.history.producers.append(producing)
            for n, value in enumerate(values):
                self.group.saw(topic, 0, n, value)
            for node in range(NODES):
                self.write(node, topic, values)

    def write(self, node: int, topic: str, values: list[bytes]) -> None:
        directory = self.home / str(node) / f"{topic}-0"
        directory.mkdir(parents=True, exist_ok=True)
        data = b"".join(
            build_batch([Record(n, 0, None, value)], base_offset=n, leader_epoch=1) for n, value in enumerate(values)
        )
        (directory / f"{0:020}.log").write_bytes(data)

    def write_everywhere(self, topic: str, values: list[bytes]) -> None:
        for node in range(NODES):
            self.write(node, topic, values)

    def violations(self) -> list[str]:
        directories = [self.home / str(node) for node in range(NODES)]
        return check(self.history, directories, {"exact": 1, "loose": 1}).violations


@pytest.fixture
def run(tmp_path: Path) -> Run:
    return Run(tmp_path)


def test_valid_run_has_no_violations(run: Run) -> None:
    assert run.violations() == []


@pytest.mark.parametrize("topic", ["__consumer_offsets", "__transaction_state"])
@pytest.mark.parametrize("suffix", ["stray", "expires-1700605821569-stray", "delete", "future"])
def test_log_that_is_not_a_replica_is_not_compared(run, topic, suffix):
    run.write(0, topic, [b"truncated"])
    log = run.home / "0" / f"{topic}-0"
    log.rename(f"{log}.{0:032}-{suffix}")
    run.write_everywhere(topic, [b"committed"])
    (run.home / "0" / CLEANER_OFFSETS).write_bytes(encode_offsets({}))
    assert run.violations() == []


def lose_one(run: Run) -> None:
    run.write_everywhere("exact", run.exact[:5] + run.exact[6:])


def double_one(run: Run) -> None:
    run.write_everywhere("exact", [*run.exact[:6], run.exact[5], *run.exact[6:]])


def swap_two(run: Run) -> None:
    run.write_everywhere("exact", [*run.exact[:5], run.exact[6], run.exact[5], *run.exact[7:]])


def differ(run: Run) -> None:
    run.write(2, "exact", [*run.exact[:-1], value_of("exact-producer", 0, 0)])


def lag(run: Run) -> None:
    run.write(2, "exact", run.exact[:-1])


def invent(run: Run) -> None:
    run.write_everywhere("loose", [*run.loose, value_of("nobody", 0, 0)])


def lose_without_a_fault(run: Run) -> None:
    run.write_everywhere("loose", run.loose[:-1])


def lose_after_a_kill(run: Run) -> None:
    run.write_everywhere("loose", run.loose[:-1])
    del run.group.seen["loose", 0, COUNT - 1]
    lost = run.history.producers[1].acks[-1]
    run.history.producers[1].acks[-1] = lost._replace(time=108.0)


def fork_metadata(run: Run) -> None:
    values = [b"%d" % n for n in range(6)]
    for node in range(NODES):
        run.write(node, "__cluster_metadata", values)
    run.write(2, "__cluster_metadata", [*values[:3], b"another", *values[4:]])


def skip_a_commit(run: Run) -> None:
    values = [b"%d" % n for n in range(6)]
    for node in range(NODES):
        run.write(node, "__consumer_offsets", values)
    path = run.home / "1" / "__consumer_offsets-0" / f"{0:020}.log"
    batches = [bytes(batch.view) for batch in iterate_batches(path.read_bytes())]
    path.write_bytes(b"".join(batches[:2] + batches[3:]))


def end_by_itself(run: Run) -> None:
    run.history.broken += ["broker 1 ended with 1"] * 3


def miss(run: Run) -> None:
    del run.group.seen["exact", 0, 3]


def see_what_is_not_there(run: Run) -> None:
    run.group.seen["exact", 0, COUNT] = value_of("exact-producer", 0, COUNT)


def see_two_things(run: Run) -> None:
    run.group.saw("exact", 0, 3, b"something else")


def fail(run: Run) -> None:
    run.history.producers[0].failures.append("fatal")


PLANTED: dict[Callable[[Run], None], str] = {
    lose_one: "1 of 20 records are lost",
    double_one: "1 records are duplicated",
    swap_two: "out of order",
    differ: "replicas differ",
    lag: "replicas differ",
    invent: "no producer sent",
    lose_without_a_fault: "though there was no fault",
    lose_after_a_kill: "though there was no fault",
    fork_metadata: "__cluster_metadata-0: replicas 1 and 3 share (5, 1) and differ at [(3, 1)]",
    skip_a_commit: "__consumer_offsets-0: replicas 1 and 2 share (5, 1) and differ at [(2, 1)]",
    end_by_itself: "broker 1 ended with 1 (3 times)",
    miss: "never seen",
    see_what_is_not_there: "not in the log",
    see_two_things: "and then",
    fail: "fatal",
}


@pytest.mark.parametrize("spoil", PLANTED, ids=lambda corrupt: corrupt.__name__)
def test_checker_detects_violation(run: Run, spoil: Callable[[Run], None]) -> None:
    spoil(run)
    assert any(PLANTED[spoil] in violation for violation in run.violations()), run.violations()


def test_internal_log_replicas_may_have_different_end_offsets(run: Run) -> None:
    values = [b"%d" % n for n in range(6)]
    for node in range(NODES):
        run.write(node, "__cluster_metadata", values[: 4 + node])
    assert run.violations() == []


@pytest.mark.parametrize(("cleaned_to", "is_valid"), [(2, False), (3, True), (6, True)])
def test_a_replica_may_lack_only_what_its_cleaner_has_reached(run: Run, cleaned_to: int, is_valid: bool) -> None:
    skip_a_commit(run)
    (run.home / "1" / CLEANER_OFFSETS).write_bytes(encode_offsets({("__consumer_offsets", 0): cleaned_to}))
    assert (run.violations() == []) == is_valid


def test_a_compacted_replica_may_not_have_another_record(run: Run) -> None:
    for node in range(NODES):
        run.write(node, "__consumer_offsets", [b"0", b"another" if node == 1 else b"1", b"2"])
    (run.home / "1" / CLEANER_OFFSETS).write_bytes(encode_offsets({("__consumer_offsets", 0): 2}))
    assert "__consumer_offsets-0: replicas 1 and 2 share (2, 1) and differ at [(1, 1)]" in run.violations()


def test_acks_1_record_may_be_lost_shortly_after_a_broker_pause(run: Run) -> None:
    run.history.faults[0] = run.history.faults[0]._replace(kind="pause")
    run.write_everywhere("loose", run.loose[:-1])
    del run.group.seen["loose", 0, COUNT - 1]
    lost = run.history.producers[1].acks[-1]
    run.history.producers[1].acks[-1] = lost._replace(time=104.0)
    assert run.violations() == []


def test_acks_1_record_may_be_lost_shortly_before_a_fault(run: Run) -> None:
    run.write_everywhere("loose", run.loose[:-1])
    del run.group.seen["loose", 0, COUNT - 1]
    lost = run.history.producers[1].acks[-1]
    run.history.producers[1].acks[-1] = lost._replace(time=99.5)
    assert run.violations() == []


# Transactions


class Transactions:
    """A valid history in which the first transaction commits, the second aborts, and the third retries the second.

    Each transaction reads two input records and writes one to each output partition. The tests then corrupt it.
    """

    def __init__(self) -> None:
        self.history = History()
        self.transactions = [
            Transaction(((0, 0), (0, 1)), committing=10.0, committed=True),
            Transaction(((0, 2), (0, 3)), committed=False),
            Transaction(((0, 2), (0, 3)), committing=30.0, committed=True),
        ]
        self.transforming = ProcessorHistory("transformer", "source", "target", self.transactions, offsets={0: 4})
        self.history.transformers.append(self.transforming)
        self.source: list[RecordPosition] = [("source", 0, offset) for offset in range(4)]
        self.markers: dict[tuple[int, int], bool | None] = {
            (number, partition): transaction.committed
            for number, transaction in enumerate(self.transactions)
            for partition in range(2)
        }
        """Whether the marker of each (transaction, partition) is a commit, or None if there is no marker."""
        self.marked_after_ms = 100
        self.reader = CommittedReadHistory("reader")
        self.history.readers.append(self.reader)
        for number, place in (
            (0, ("target", 0, 0)),
            (0, ("target", 1, 0)),
            (2, ("target", 0, 4)),
            (2, ("target", 1, 4)),
        ):
            self.read(number, place, self.transactions[number].committing + 1)

    def read(self, number: int, place: RecordPosition, at: float) -> None:
        partition, offset = self.transactions[number].taken[place[1]]
        self.reader.saw(*place, transformed("transformer", number, partition, offset))
        self.reader.times[place] = at

    def log(self, partition: int) -> bytes:
        log, end = b"", 0
        for number, transaction in enumerate(self.transactions):
            value = transformed("transformer", number, *transaction.taken[partition])
            log += build_batch([Record(end, 0, None, value)], base_offset=end, producer_id=7, transactional=True)
            end += 1
            committed = self.markers[number, partition]
            if committed is not None:
                log += end_transaction_batch(
                    commit=committed,
                    base_offset=end,
                    timestamp=self.marked_after_ms,
                    leader_epoch=1,
                    producer_id=7,
                    producer_epoch=0,
                    coordinator_epoch=0,
                )
                end += 1
        return log

    def violations(self) -> list[str]:
        written = [
            record for partition in range(2) for record in read_outcomes("target", partition, self.log(partition))
        ]
        return check_transactions(self.history, written, self.source)


def test_valid_transactions_have_no_violations() -> None:
    assert Transactions().violations() == []


def commit_half(run: Transactions) -> None:
    run.markers[0, 1] = False


def abort_what_was_committed(run: Transactions) -> None:
    run.markers[2, 0] = run.markers[2, 1] = False


def commit_what_was_aborted(run: Transactions) -> None:
    run.markers[1, 0] = run.markers[1, 1] = True


def commit_what_was_left_open(run: Transactions) -> None:
    commit_what_was_aborted(run)
    run.transactions[1].committed = None


def never_end(run: Transactions) -> None:
    run.markers[2, 1] = None


def hang(run: Transactions) -> None:
    run.marked_after_ms = MAX_OPEN_MS + 1


def commit_without_offsets(run: Transactions) -> None:
    run.transactions[2].taken = run.transactions[0].taken


def leave_out(run: Transactions) -> None:
    run.source.append(("source", 0, 4))
    run.transforming.offsets[0] = 5


def lose_offsets(run: Transactions) -> None:
    run.transforming.offsets[0] = 2


def turn_around(run: Transactions) -> None:
    first, _, third = run.transactions
    first.taken, third.taken = third.taken, first.taken


def read_an_aborted_record(run: Transactions) -> None:
    run.read(1, ("target", 0, 2), 25.0)


def read_an_open_transaction(run: Transactions) -> None:
    run.reader.times["target", 1, 4] = 29.0


def read_something_else(run: Transactions) -> None:
    run.reader.seen["target", 1, 4] = b"something else"


def miss_a_committed_record(run: Transactions) -> None:
    del run.reader.seen["target", 1, 4]


BROKEN: dict[Callable[[Transactions], None], str] = {
    commit_half: "transaction 0 is visible in part: 1 of 2 records",
    abort_what_was_committed: "transaction 2 is visible in part: 0 of 2 records",
    commit_what_was_aborted: "transaction 1 was aborted, and 2 of its 2 records are visible",
    commit_what_was_left_open: "transaction 1 was left open, and 2 of its 2 records are visible",
    never_end: "in transactions that never ended",
    hang: "stood open for 20.0 s",
    commit_without_offsets: "transformed 2 records twice: [(0, 0), (0, 1)]",
    leave_out: "left out 1 records: [(0, 4)]",
    lose_offsets: "committed no offsets with 2 records: [(0, 2), (0, 3)]",
    turn_around: "out of order",
    read_an_aborted_record: "saw 1 records that were never committed",
    read_an_open_transaction: "while its transaction was open",
    read_something_else: "saw 1 records that were never committed",
    miss_a_committed_record: "never saw 1 committed records",
}


@pytest.mark.parametrize("spoil", BROKEN, ids=lambda corrupt: corrupt.__name__)
def test_checker_detects_transaction_violation(spoil: Callable[[Transactions], None]) -> None:
    run = Transactions()
    spoil(run)
    assert any(BROKEN[spoil] in violation for violation in run.violations()), run.violations()


def test_transaction_may_stay_open_during_an_outage() -> None:
    run = Transactions()
    run.marked_after_ms = MAX_OPEN_MS + 5000
    began = time.monotonic() - time.time()
    acks = [Ack(("exact", 0, n), b"", began + at) for n, at in enumerate((1.0, 7.0))]
    run.history.producers.append(ProducerHistory("producer", "exact", exact=True, acks=acks))
    assert run.violations() == []


def test_checker_detects_a_record_of_an_unknown_transaction() -> None:
    run = Transactions()
    written = read_outcomes("target", 0, run.log(0))
    del run.transactions[2]
    assert any("never wrote" in violation for violation in check_transactions(run.history, written, run.source))


# Partition ownership


def has(name: str, owned: dict[int, int], giving_up: dict[int, int] | None = None) -> LogRecord:
    """Return the current assignment record of a consumer group member, given each partition's assignment epoch."""
    member = ConsumerMember(name, owned={b"t" * 16: owned}, revoking={b"t" * 16: giving_up or {}})
    return consumer_records.current("group", member)


def runs(name: str, tasks: dict[int, int], giving_up: dict[int, int] | None = None) -> LogRecord:
    """Return the current assignment record of a streams group member."""
    member = StreamsMember(name, owned=Owned(active={"0": tasks}), revoking=Owned(active={"0": giving_up or {}}))
    return streams_records.current("group", member)


def instance(name: str) -> LogRecord:
    """Return the metadata record of a static member."""
    return consumer_records.member("group", ConsumerMember(name, instance_id="static"))


IS_GONE = tombstone(ConsumerGroup.CURRENT_KEY(group_id="group", member_id="ada"))
OWNERS: dict[str, tuple[list[LogRecord], list[str]]] = {
    "revoked before reassignment": (
        [has("ada", {0: 2, 1: 2}), has("ada", {0: 2}, {1: 2}), has("ada", {0: 2}), has("bob", {1: 3})],
        [],
    ),
    "revocation pending": (
        [has("ada", {0: 2, 1: 2}), has("ada", {0: 2}, {1: 2}), has("bob", {1: 3})],
        ["group: partition 1 was given to bob in epoch 3 while ada had it"],
    ),
    "never revoked": (
        [has("ada", {1: 3}), has("bob", {1: 3})],
        ["group: partition 1 was given to bob in epoch 3 while ada had it"],
    ),
    "reassigned within one epoch": (
        [has("ada", {1: 3}), IS_GONE, has("bob", {1: 3})],
        ["group: partition 1 was given to both ada and bob in epoch 3"],
    ),
    "epochs restart": (
        [has("ada", {1: 3}), IS_GONE, consumer_records.group_tombstone("group"), has("bob", {1: 3})],
        [],
    ),
    "static member rejoins": (
        [instance("ada"), has("ada", {1: 3}), IS_GONE, instance("bob"), has("bob", {1: 3})],
        [],
    ),
    "tasks": (
        [runs("ada", {0: 2}, {1: 2}), runs("bob", {1: 3})],
        ["group: partition 1 was given to bob in epoch 3 while ada had it"],
    ),
}


@pytest.mark.parametrize(("log", "wrong"), OWNERS.values(), ids=OWNERS)
def test_checker_detects_a_partition_assigned_to_two_members(log: list[LogRecord], wrong: list[str]) -> None:
    assert check_owners(log) == wrong
