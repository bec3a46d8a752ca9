"""Tests reading a dead letter's source from its headers."""

from __future__ import annotations

import pytest

from blumfeld.client.dead_letter_source import readable_header, source_of, without_error_headers
from tests.helpers.dead_letter_headers import WRITERS, connect, share_group, spring


@pytest.mark.parametrize("write", WRITERS)
def test_the_source_is_read(write):
    partition, offset = 0x30303031, 0x3030303030303032  # as binary numbers, they look like decimal text
    assert source_of([("trace", None), *write("-orders", partition, offset)])[:3] == ("-orders", partition, offset)


def test_the_latest_failure_counts():
    assert source_of([*spring("a", 1, 2), *spring("b", 3, 4)]) == ("b", 3, 4, "Spring Kafka")
    assert source_of([*share_group("a", 1, 2), *connect("b", 3, 4)]) == ("b", 3, 4, "Kafka Connect")
    assert source_of([*connect("a", 1, 2), *spring("b", -1, 4)]) is None


@pytest.mark.parametrize("write", WRITERS)
def test_incomplete_or_invalid_headers_name_no_source(write):
    for position in ("", 0, 0), ("a/b", 0, 0), ("a 1", 0, 0), ("a", -1, 0), ("a", 0, -1):
        assert source_of(write(*position)) is None
    headers = write("orders", 1, 2)
    for index, (name, _) in enumerate(headers[:3]):
        assert source_of(headers[:index] + headers[index + 1 :]) is None
        for value in None, b"", b"\xff", b"1" * 5000:
            assert source_of([*headers, (name, value)]) is None


@pytest.mark.parametrize("write", WRITERS)
def test_only_the_writers_headers_are_removed(write):
    own, added = [("trace", b"1"), ("trace", None), ("x-original-url", b"/")], write("orders", 1, 2)
    assert without_error_headers([*own, *added, *added]) == own
    assert without_error_headers([*own, *added[1:]]) == own


@pytest.mark.parametrize("name", ["x-original-topic", "dlq.topic"])
def test_a_lone_topic_header_does_not_hide_the_source(name):
    assert source_of([*spring("a", 1, 2), (name, b"b")]) == ("a", 1, 2, "Spring Kafka")


@pytest.mark.parametrize(
    ("name", "data", "text"),
    [
        ("retry_topic-original-timestamp", (1_800_000_000_000).to_bytes(6), b"1800000000000"),
        ("retry_topic-backoff-timestamp", (1000).to_bytes(2), b"1000"),
        ("retry_topic-attempts", b"\3", b"3"),
        ("x-original-timestamp", (1000).to_bytes(8), b"1000"),
        ("x-original-offset", b"12345678", b"12345678"),
        ("trace", bytes(8), bytes(8)),
    ],
)
def test_springs_binary_numbers_are_decoded(name, data, text):
    assert readable_header(name, data) == text
