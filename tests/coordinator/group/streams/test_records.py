"""Streams group records match Apache Kafka 4.3.1 byte for byte.

`java/StreamsGroupRecords.java` prints the expected bytes with Kafka's classes. It runs again where Java is available.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from blumfeld.coordinator.group.records import decode, tombstone
from blumfeld.coordinator.group.streams import records
from blumfeld.coordinator.group.streams.group import StreamsGroup
from blumfeld.coordinator.group.streams.member import Endpoint, MemberState, StreamsMember
from blumfeld.coordinator.group.streams.tasks import Owned, Target
from blumfeld.coordinator.group.streams.topology import Topology
from blumfeld.protocol.messages.streams_group_heartbeat import KeyValue
from tests.coordinator.group.streams.members import Topology as Given
from tests.coordinator.group.streams.members import subtopology
from tests.coordinator.kafka_records import assert_same_bytes, printed_by

PROGRAM = Path(__file__).parent / "java" / "StreamsGroupRecords.java"
NOW = 1_700_000_000_000

KAFKA_BYTES = {
    "member": (
        "00130001670003616461",
        (
            "00000003723107636c69656e740b2f3132372e302e302e310000ea60000000030870726f636573730105686f7374fde80003"
            "08636c7573746572026b00057a6f6e6502610000"
        ),
    ),
    "member of few words": ("00130001670003626f62", "0000000007636c69656e7401ffffffffffffffff01ff0100"),
    "member tombstone": ("00130001670003616461", "-"),
    "group": (
        "0011000167",
        ("000000000008fffffffffffffffb02000400000003011902156e756d2e7374616e6462792e7265706c69636173023100"),
    ),
    "group that is not ready": ("0011000167", "000000000008000000000000000000"),
    "group tombstone": ("0011000167", "-"),
    "target": ("00150001670003616461", "00000302300200000001000231030000000000000002000202310200000003000100"),
    "target tombstone": ("00150001670003616461", "-"),
    "target epoch": ("0014000167", "0000000000080100080000018bcfe56800"),
    "target epoch tombstone": ("0014000167", "-"),
    "current": (
        "00160001670003616461",
        (
            "0000000000070000000602030230020000000101000502000000070231030000000000000002010009030000000500000007"
            "0202310300000001000000030001020230020000000401000502000000020202300200000000000100"
        ),
    ),
    "current of nothing": ("00160001670003626f62", "000000000001000000000101010101010100"),
    "current tombstone": ("00160001670003616461", "-"),
    "topology": (
        "0017000167",
        (
            "00000000000303023002076f726465727301010206616761696e0101000231020675736572730102086368616e6765730000"
            "000000000100010206616761696e00000005000202026b027600000202000001020000000000"
        ),
    ),
    "topology tombstone": ("0017000167", "-"),
}

ADA = StreamsMember(
    "ada",
    member_epoch=7,
    previous_epoch=6,
    state=MemberState.UNREVOKED_TASKS,
    rack_id="r1",
    rebalance_timeout_ms=60_000,
    topology_epoch=3,
    client_id="client",
    client_host="/127.0.0.1",
    process_id="process",
    endpoint=Endpoint("host", 65_000),
    client_tags=(("cluster", "k"), ("zone", "a")),
    owned=Owned({"0": {1: 7}, "1": {0: 5, 2: 7}}, {"1": (1, 3)}),
    revoking=Owned({"0": {4: 2}}, {"0": (0,)}),
)
BOB = StreamsMember("bob", member_epoch=1, client_id="client")


def topology() -> Topology:
    """Return a topology that uses every field."""
    second = subtopology(
        "1", "users", repartition=("again",), changelogs=("changes",), joined=(("users", "again"),), counts={"again": 5}
    )
    again = second.repartition_source_topics[0]
    again.replication_factor = 2
    again.topic_configs = [KeyValue(key="k", value="v")]
    return Topology.from_request(Given(epoch=3, subtopologies=[subtopology("0", "orders", sinks=("again",)), second]))


CURRENT_TOMBSTONE, TARGET_TOMBSTONE, MEMBER_TOMBSTONE = StreamsGroup("g").member_tombstones("ada")
RECORDS = {
    "member": records.member("g", ADA),
    "member of few words": records.member("g", BOB),
    "member tombstone": MEMBER_TOMBSTONE,
    "group": records.group_epoch("g", 8, -5, 3, {"num.standby.replicas": "1"}),
    "group that is not ready": records.group_epoch("g", 8, 0, -1, {}),
    "group tombstone": records.group_tombstone("g"),
    "target": records.target("g", "ada", Target({"0": (1,), "1": (0, 2)}, {"1": (3,)})),
    "target tombstone": TARGET_TOMBSTONE,
    "target epoch": records.target_epoch("g", 8, NOW),
    "target epoch tombstone": tombstone(StreamsGroup.TARGET_EPOCH_KEY(group_id="g")),
    "current": records.current("g", ADA),
    "current of nothing": records.current("g", BOB),
    "current tombstone": CURRENT_TOMBSTONE,
    "topology": records.topology("g", topology()),
    "topology tombstone": records.topology_tombstone("g"),
}


@pytest.mark.parametrize("name", KAFKA_BYTES)
def test_records_are_encoded_and_decoded_as_in_apache_kafka(name: str) -> None:
    assert_same_bytes(RECORDS[name], KAFKA_BYTES[name], decode)


@pytest.mark.java
def test_kafka_still_writes_these_bytes() -> None:
    assert printed_by(PROGRAM) == KAFKA_BYTES
