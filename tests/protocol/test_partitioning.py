"""Tests for Java's string hash and the coordinator partition derived from it."""

from __future__ import annotations

import pytest

from blumfeld.protocol.partitioning import java_hash, partition_for


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("", 0),
        ("a", 97),
        ("hello", 99162322),
        ("polygenelubricants", -(1 << 31)),
        ("ä€", ord("ä") * 31 + ord("€")),
        ("😀", 0xD83D * 31 + 0xDE00),
    ],
)
def test_hash_matches_java(text: str, value: int) -> None:
    assert java_hash(text) == value


def test_minimum_hash_maps_to_partition_zero() -> None:
    assert partition_for("polygenelubricants", 50) == 0


@pytest.mark.parametrize(("group", "partition"), [("hello", 22), ("a", 47), ("", 0)])
def test_group_id_maps_to_the_expected_partition(group: str, partition: int) -> None:
    assert partition_for(group, 50) == partition
