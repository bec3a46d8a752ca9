"""Share group records match Apache Kafka 4.3.1 byte for byte.

`java/ShareGroupRecords.java` prints the expected bytes with Kafka's classes. It runs again where Java is available.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from blumfeld.coordinator.group.records import decode, tombstone
from blumfeld.coordinator.group.share import records
from blumfeld.coordinator.group.share.group import ShareGroup, ShareMember, StatePartitionMetadata, StateTopic
from tests.coordinator.kafka_records import assert_same_bytes, printed_by

PROGRAM = Path(__file__).parent / "java" / "ShareGroupRecords.java"
NOW = 1_700_000_000_000
ORDERS = bytes(range(1, 17))
USERS = (-2).to_bytes(8, "big", signed=True) + (77).to_bytes(8, "big")
OLD = bytes(7) + b"\1" + bytes(7) + b"\1"

KAFKA_BYTES = {
    "member": (
        "000a0001670003616461",
        "000003723107636c69656e740b2f3132372e302e302e3103076f726465727306757365727300",
    ),
    "member tombstone": ("000a0001670003616461", "-"),
    "group": ("000b000167", "000000000008fffffffffffffffb00"),
    "group tombstone": ("000b000167", "-"),
    "target": ("000d0001670003616461", "0000020102030405060708090a0b0c0d0e0f100300000000000000010000"),
    "target tombstone": ("000d0001670003616461", "-"),
    "target epoch": ("000c000167", "0000000000080100080000018bcfe56800"),
    "target epoch tombstone": ("000c000167", "-"),
    "current": (
        "000e0001670003616461",
        "0000000000070000000600020102030405060708090a0b0c0d0e0f100300000000000000010000",
    ),
    "current tombstone": ("000e0001670003616461", "-"),
    "states": (
        "000f000167",
        (
            "0000020102030405060708090a0b0c0d0e0f10076f726465727302000000030002fffffffffffffffe000000000000004d"
            "06757365727304000000000000000100000002000200000000000000010000000000000001046f6c640000"
        ),
    ),
    "states tombstone": ("000f000167", "-"),
}

ADA = ShareMember(
    "ada",
    member_epoch=7,
    previous_epoch=6,
    rack_id="r1",
    client_id="client",
    client_host="/127.0.0.1",
    subscribed_topics=("orders", "users"),
    assigned={ORDERS: (0, 1)},
)
STATES = StatePartitionMetadata(
    {ORDERS: StateTopic("orders", frozenset({3}))}, {USERS: StateTopic("users", frozenset({0, 1, 2}))}, {OLD: "old"}
)
CURRENT_TOMBSTONE, TARGET_TOMBSTONE, MEMBER_TOMBSTONE = ShareGroup("g").member_tombstones("ada")
RECORDS = {
    "member": records.member("g", ADA),
    "member tombstone": MEMBER_TOMBSTONE,
    "group": records.group_epoch("g", 8, -5),
    "group tombstone": records.group_tombstone("g"),
    "target": records.target("g", "ada", {ORDERS: (0, 1)}),
    "target tombstone": TARGET_TOMBSTONE,
    "target epoch": records.target_epoch("g", 8, NOW),
    "target epoch tombstone": tombstone(ShareGroup.TARGET_EPOCH_KEY(group_id="g")),
    "current": records.current("g", ADA),
    "current tombstone": CURRENT_TOMBSTONE,
    "states": records.states("g", STATES),
    "states tombstone": records.states_tombstone("g"),
}


@pytest.mark.parametrize("name", KAFKA_BYTES)
def test_records_are_encoded_and_decoded_as_in_apache_kafka(name: str) -> None:
    assert_same_bytes(RECORDS[name], KAFKA_BYTES[name], decode)


@pytest.mark.java
def test_kafka_still_writes_these_bytes() -> None:
    assert printed_by(PROGRAM) == KAFKA_BYTES
