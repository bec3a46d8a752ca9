"""The records of `__transaction_state` match Apache Kafka 4.3.1 byte for byte.

`java/TransactionRecords.java` prints the expected bytes for each transaction.version with Kafka's classes. It runs
again where Java is available.
"""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from blumfeld.coordinator.txn import records
from blumfeld.coordinator.txn.state import MAX_EPOCH, Transaction
from tests.interop.java import java_command, require_java

PROGRAM = Path(__file__).parent / "java" / "TransactionRecords.java"
NOW = 1_700_000_000_000

KEY = "00000003616461"
KAFKA_BYTES = {
    "begun 0": "000000000000000003e800000000ea6000ffffffff0000018bcfe56800ffffffffffffffff",
    "open 0": (
        "000000000000000003e800000000ea60010000000100066f726465727300000001000000030000018bcfe568010000018bcfe56800"
    ),
    "begun 1": "000100000000000003e800000000ea6000000000018bcfe56800ffffffffffffffff01000800000000000003e8",
    "open 1": (
        "000100000000000003e800000000ea600102076f72646572730200000003000000018bcfe568010000018bcfe5"
        "680001000800000000000003e8"
    ),
    "begun 2": "000100000000000003e800000000ea6000000000018bcfe56800ffffffffffffffff01000800000000000003e8",
    "open 2": (
        "000100000000000003e800000000ea600102076f72646572730200000003000000018bcfe568010000018bcfe5"
        "680001000800000000000003e8"
    ),
    "exhausted 2": (
        "000100000000000003e87fff0000ea600202076f72646572730200000003000000018bcfe568020000018bcfe5"
        "680003000800000000000003e8010800000000000003e902020002"
    ),
    "complete 2": (
        "000100000000000003e900000000ea6004010000018bcfe568030000018bcfe5680002000800000000000003e802020002"
    ),
}

BEGUN = Transaction(1000).initialized(1000, 0, 60_000, NOW)
OPEN = BEGUN.with_partitions([("orders", 3)], 0, NOW)._replace(updated_ms=NOW + 1)
EXHAUSTED = OPEN.prepared(committed=True, epoch=MAX_EPOCH, next_producer_id=1001, client_version=2, now_ms=NOW + 2)
RECORDS = {"begun": BEGUN, "open": OPEN, "exhausted": EXHAUSTED, "complete": EXHAUSTED.completed(NOW + 3)}


@pytest.mark.parametrize("name", KAFKA_BYTES)
def test_encoded_records_match_apache_kafka(name: str) -> None:
    what, version = name.split()
    record = records.transaction_record("ada", RECORDS[what], int(version))
    assert record.value_bytes is not None
    assert (record.key_bytes.hex(), record.value_bytes.hex()) == (KEY, KAFKA_BYTES[name])


@pytest.mark.parametrize("name", KAFKA_BYTES)
def test_apache_kafka_records_are_decoded(name: str) -> None:
    what, version = name.split()
    decoded = records.decode(bytes.fromhex(KEY), bytes.fromhex(KAFKA_BYTES[name]))
    assert decoded is not None
    expected = RECORDS[what]
    if version == "0":
        expected = expected._replace(previous_producer_id=-1)
    assert (decoded.key.transactional_id, records.transaction_of(decoded.value)) == ("ada", expected)


@pytest.mark.java
def test_kafka_still_writes_these_bytes() -> None:
    command = [*java_command(require_java()), str(PROGRAM)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 0, done.stderr
    printed = [line.split("\t") for line in done.stdout.splitlines() if "\t" in line]
    assert {name: value for name, _, value in printed} == KAFKA_BYTES
