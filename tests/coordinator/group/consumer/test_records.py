"""Consumer group records and topic hashes match Apache Kafka 4.3.1 byte for byte.

`java/ConsumerGroupRecords.java` prints the expected bytes with Kafka's classes. It runs again where Java is available.
"""

from __future__ import annotations

import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from blumfeld.coordinator.group.consumer import records
from blumfeld.coordinator.group.consumer.group import ConsumerGroup, ResolvedRegex
from blumfeld.coordinator.group.consumer.member import ClassicMembership, ConsumerMember, MemberState
from blumfeld.coordinator.group.member import MemberProtocol
from blumfeld.coordinator.group.modern.metadata import TopicHashes
from blumfeld.coordinator.group.records import decode, tombstone
from tests.coordinator.group.harness import FakeTopics, Topic
from tests.coordinator.kafka_records import assert_same_bytes
from tests.interop.java import java_command, require_java

PROGRAM = Path(__file__).parent / "java" / "ConsumerGroupRecords.java"
NOW = 1_700_000_000_000
ORDERS = bytes(range(1, 17))
USERS = (-2).to_bytes(8, "big", signed=True) + (77).to_bytes(8, "big")

KAFKA_BYTES = {
    "member": (
        "00050001670003616461",
        (
            "000006666972737403723107636c69656e740b2f3132372e302e302e3103076f7264657273067573657273046f2e2a0000ea"
            "600672616e676501000100"
        ),
    ),
    "classic member": (
        "00050001670003626f62",
        (
            "0000000007636c69656e740b2f3132372e302e302e3102076f726465727301000493e000010012010000afc8020672616e67"
            "65040102030000"
        ),
    ),
    "member tombstone": ("00050001670003616461", "-"),
    "group": ("0003000167", "000000000008010008fffffffffffffffb"),
    "group without hash": ("0003000167", "00000000000800"),
    "group tombstone": ("0003000167", "-"),
    "old metadata tombstone": ("0004000167", "-"),
    "target": ("00070001670003616461", "0000020102030405060708090a0b0c0d0e0f100300000000000000010000"),
    "target tombstone": ("00070001670003616461", "-"),
    "target epoch": ("0006000167", "0000000000080100080000018bcfe56800"),
    "target epoch tombstone": ("0006000167", "-"),
    "current": (
        "00080001670003616461",
        (
            "0000000000070000000601020102030405060708090a0b0c0d0e0f1003000000000000000101000903000000050000000702"
            "fffffffffffffffe000000000000004d0200000003010005020000000400"
        ),
    ),
    "current of nothing": ("00080001670003626f62", "000000000001ffffffff00010100"),
    "current tombstone": ("00080001670003616461", "-"),
    "regex": ("001000016700036f2e2a", "000003046f6c64076f7264657273000000000000000c0000018bcfe5680000"),
    "regex tombstone": ("001000016700036f2e2a", "-"),
}
HASHES = {"hash of both": -8305189033085071779, "hash of users": 3927708492725398648}

ADA = ConsumerMember(
    "ada",
    member_epoch=7,
    previous_epoch=6,
    state=MemberState.UNREVOKED_PARTITIONS,
    instance_id="first",
    rack_id="r1",
    rebalance_timeout_ms=60_000,
    client_id="client",
    client_host="/127.0.0.1",
    subscribed_topics=("orders", "users"),
    subscribed_regex="o.*",
    server_assignor="range",
    owned={ORDERS: {0: 5, 1: 7}},
    revoking={USERS: {3: 4}},
)
BOB = ConsumerMember(
    "bob",
    member_epoch=1,
    rebalance_timeout_ms=300_000,
    client_id="client",
    client_host="/127.0.0.1",
    subscribed_topics=("orders",),
    classic=ClassicMembership(45_000, (MemberProtocol("range", b"\1\2\3"),)),
)

CURRENT_TOMBSTONE, TARGET_TOMBSTONE, MEMBER_TOMBSTONE = ConsumerGroup("g").member_tombstones("ada")
RECORDS = {
    "member": records.member("g", ADA),
    "classic member": records.member("g", BOB),
    "member tombstone": MEMBER_TOMBSTONE,
    "group": records.group_epoch("g", 8, -5),
    "group without hash": records.group_epoch("g", 8, 0),
    "group tombstone": records.group_tombstone("g"),
    "old metadata tombstone": records.subscription_metadata_tombstone("g"),
    "target": records.target("g", "ada", {ORDERS: (0, 1)}),
    "target tombstone": TARGET_TOMBSTONE,
    "target epoch": records.target_epoch("g", 8, NOW),
    "target epoch tombstone": tombstone(ConsumerGroup.TARGET_EPOCH_KEY(group_id="g")),
    "current": records.current("g", ADA),
    "current of nothing": records.current("g", BOB),
    "current tombstone": CURRENT_TOMBSTONE,
    "regex": records.regex("g", "o.*", ResolvedRegex(frozenset({"orders", "old"}), 12, NOW)),
    "regex tombstone": records.regex_tombstone("g", "o.*"),
}


class RackedTopics(FakeTopics):
    """Topics on brokers that have racks."""

    def __init__(self) -> None:
        super().__init__()
        self.topics = {"orders": Topic("orders", ORDERS, 3), "users": Topic("users", USERS, 1)}

    def racks(self, topic_id: bytes) -> Iterator[Sequence[str]]:
        return iter([["r2", "r1"], ["r1"], []] if topic_id == ORDERS else [[]])


@pytest.mark.parametrize("name", KAFKA_BYTES)
def test_records_are_encoded_and_decoded_as_in_apache_kafka(name: str) -> None:
    assert_same_bytes(RECORDS[name], KAFKA_BYTES[name], decode)


def test_topic_hashes_match_apache_kafka() -> None:
    hashes = TopicHashes(RackedTopics())
    ours = {
        "hash of both": hashes.of_topics(["users", "orders", "missing"]),
        "hash of users": hashes.of_topics(["users"]),
    }
    assert ours == HASHES
    assert hashes.of_topics(["missing"]) == 0


@pytest.mark.java
def test_kafka_still_writes_these_bytes() -> None:
    command = [*java_command(require_java()), str(PROGRAM)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 0, done.stderr
    printed = [line.split("\t") for line in done.stdout.splitlines() if "\t" in line]
    assert {name: (key, value) for name, key, value in printed if value != "-" or name in KAFKA_BYTES} == KAFKA_BYTES
    assert {name: int(key) for name, key, _ in printed if name in HASHES} == HASHES
