"""Tests of the audit's rules on written events. Each case is a faulty client or a correct one that resembles it.

`test_findings.py` checks that real clients cause these events.
"""

from functools import partial

import pytest

from blumfeld.checks.audit.audit import AuditReport
from blumfeld.checks.audit.findings import Audit, incomplete
from blumfeld.control.evidence import events as kinds


def event(kind, **values):
    return partial(
        kind, **{"connection": "1", "client_id": "shop", "software": "", "version": "", "own": False} | values
    )


ORDERS = {"topic": "orders", "partition": 0}
write = partial(event, kinds.Write, **ORDERS, topic_id="a", partition_count=2, offset=0, count=3, acks=-1)
write = partial(write, idempotent=True, transactional_id="")
latest = partial(event, kinds.Latest, **ORDERS, offset=3)
position = partial(event, kinds.Position, **ORDERS, offset=3)
read = partial(event, kinds.Read, **ORDERS, topic_id="a", offset=0, end=3, read_committed=True)
committed = partial(event, kinds.Committed, **ORDERS, group="g", offset=-1)
commit = partial(event, kinds.Commit, **ORDERS, group="g", member="m", transactional_id="", offset=3)
member = partial(event, kinds.Member, group="g", member="m", static=False, is_join=False)
join = partial(member, is_join=True, protocol_type="consumer", protocol="range")
leave = partial(event, kinds.Leave, group="g", member="m")
end = partial(event, kinds.End, transactional_id="t", committed=True, api="END_TXN")
initialise = partial(end, committed=False, api="INIT_PRODUCER_ID")
created = partial(event, kinds.Created, topic="order")
closed = partial(event, kinds.Closed)


def audit(events, dropped=0, test="test_shop"):
    timed = [kinds.to_json(make(at_ms=index, sequence=index)) for index, make in enumerate(events)]
    result = Audit()
    result.add([{"cluster_id": "c", "log": "1", "topics": [], "dropped": dropped, "events": timed}], test)
    return result.findings()


def keyed(client_id, software, **partitions):
    producer = {"client_id": client_id, "connection": client_id, "software": software}
    return [write(**producer, keys=[key], partition=partition) for key, partition in partitions.items()]


def producers(name, **values):
    names = [{"connection": str(number), "client_id": name.format(number)} for number in range(10)]
    failures = [write(**each, **values) for each in names if values]
    return [*(write(**each) for each in names), *failures, *(closed(**each) for each in names)]


LATE = [write(), committed(connection="2"), latest(connection="3"), position(connection="4")]
JOINED = [join(), committed()]
OPEN = [initialise(connection="2"), write(transactional_id="t"), closed()]
FAULTY = {
    "late on several connections": ("missed-records", LATE),
    "late while another group reads": (
        "missed-records",
        [*LATE, committed(client_id="b", group="h"), read(client_id="b")],
    ),
    "late and then reads new records": ("missed-records", [*LATE, read(offset=3, end=4), committed(offset=4)]),
    "late without a group": ("missed-records", [write(), latest(), position()]),
    "killed member": ("no-leave-group", [*JOINED, closed()]),
    "killed after a heartbeat": ("no-leave-group", [join(), member(connection="2"), closed(connection="2")]),
    "killed after a rebalance": ("no-leave-group", [*JOINED, member(error="REBALANCE_IN_PROGRESS"), join(), closed()]),
    "slow Java consumer": ("max-poll-exceeded", [join(), leave(reason="consumer poll timeout has expired.")]),
    "abandoned transaction": ("open-transaction", [*OPEN, closed(connection="2")]),
    "read after a restart's abort": ("aborted-reads", [*OPEN, initialise(), read(read_committed=False)]),
    "large read of an abort": ("aborted-reads", [*OPEN, initialise(), read(read_committed=False, unverified=1)]),
    "two libraries": ("mixed-partitioners", [*keyed("a", "librdkafka", x=0), *keyed("b", "sarama", x=1)]),
    "two hashes in one library": ("mixed-partitioners", [*keyed("a", "kgo", x=0, y=1), *keyed("b", "kgo", x=1, y=0)]),
    "numbered default client IDs": ("short-lived-producers", producers("producer-{}")),
    "mistyped topic": ("topic-typo", [write(), created(), position(topic="order")]),
}
CORRECT = {
    "seeks back": [*LATE, read(connection="5")],
    "seeks back in part": [*LATE, read(offset=2)],
    "seeks back twice": [*LATE, read(offset=3, end=4), read(end=4)],
    "another member read the records": [*LATE, committed(client_id="b"), read(client_id="b")],
    "resumes beside a lag monitor": [write(), committed(offset=3), latest(), position()],
    "seeks from its committed offset to the end": [write(), committed(offset=1), latest(), position()],
    "resumes from an external store": [write(), read(client_id="b"), latest(), position()],
    "starts after deleted records": [write(), committed(), latest(log_start_offset=3), position()],
    "another client asked for the end": [write(), latest(client_id="b"), position()],
    "Kafka Streams": [join(protocol="stream"), member(connection="2"), closed(), closed(connection="2")],
    "Kafka Connect worker": [join(protocol_type="connect"), member(), closed()],
    "static member on a new connection": [member(static=True), member(connection="2"), closed(connection="2")],
    "closes in a rebalance": [*JOINED, member(error="REBALANCE_IN_PROGRESS"), closed()],
    "closes during its first join": [join(), closed(), committed(connection="2")],
    "removed from its group": [*JOINED, closed(), commit(connection="2", error="UNKNOWN_MEMBER_ID")],
    "closes": [*JOINED, leave(reason="the consumer is being closed"), closed()],
    "unsubscribes and subscribes": [join(), leave(), commit(error="UNKNOWN_MEMBER_ID"), join(member="n")],
    "outlives its coordinator": OPEN,
    "commit without a response": [*OPEN, end(error="NO_RESPONSE"), closed(connection="2")],
    "restart after such a commit": [*OPEN, end(error="NO_RESPONSE"), initialise(), read(read_committed=False)],
    "reads only committed records": [*OPEN, end(committed=False), read()],
    "stops after a large fetch": [
        *(write(transactional_id="t", offset=2, count=1), end(committed=False)),
        read(read_committed=False, unverified=1),
    ],
    "seeks back with a large fetch": [*LATE, read(read_committed=False, unverified=3)],
    "explicit partitions": [*keyed("a", "kgo", x=0, y=0), *keyed("b", "kgo", x=1, y=1)],
    "one test for each partition": [write(connection=str(index), keys=["x"], partition=index) for index in range(3)],
    "numbered services": producers("service-{}"),
    "reconnects": producers("shop", error="NO_RESPONSE"),
    "reads both topics": [write(), created(), position(topic="order"), position()],
}


@pytest.mark.parametrize("case", FAULTY)
def test_a_faulty_client_gets_its_finding(case):
    name, events = FAULTY[case]
    assert [finding["name"] for finding in audit(events)] == [name]


@pytest.mark.parametrize("case", CORRECT)
def test_a_correct_client_gets_no_finding(case):
    assert audit(CORRECT[case]) == []


def test_unnamed_tests_may_each_have_a_producer():
    assert audit(producers("shop"), test=None) == []


def test_a_dropped_event_may_be_the_missing_request():
    findings = audit([*LATE, *JOINED, closed(), write(idempotent=False)], dropped=1)
    assert [finding["name"] for finding in findings] == ["no-idempotence", "incomplete-evidence"]


def unsafe(client_id, test, fix="Set acks=all."):
    return {"name": "weak-acks", "client_id": client_id, "test": test, "evidence": f"{client_id} wrote.", "fix": fix}


def test_the_summary_prints_each_fact_once():
    findings = [unsafe(f"producer-{number}", f"test_{number % 20}") for number in range(40)]
    findings += [unsafe("kiosk", None, "Set acks: -1."), unsafe("till", "test_0"), *[incomplete("Lost.", "Retry.")] * 2]
    report = AuditReport(findings, ())
    assert len(report.findings) == 44
    assert report.summary().splitlines() == [
        "Kafka audit: 44 finding(s)",
        "weak-acks (42)",
        "  test_0: producer-0 wrote. (40 times in 20 tests)",
        "  test_0: till wrote.",
        "  Fix: Set acks=all.",
        "  kiosk wrote.",
        "  Fix: Set acks: -1.",
        "incomplete-evidence (2)",
        f"  {findings[-1]['evidence']} (2 times)",
        "  Fix: Retry.",
    ]


def test_the_summary_counts_the_facts_that_it_does_not_list():
    summary = AuditReport([unsafe(name, None) for name in "uvwxyzz"], ()).summary()
    assert summary.endswith("  y wrote.\n  ... and 2 more, which the JSON report lists\n  Fix: Set acks=all.")
