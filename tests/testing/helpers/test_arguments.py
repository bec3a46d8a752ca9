"""Tests the conversion and validation of test kit arguments."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from blumfeld.testing.helpers import arguments


@pytest.mark.parametrize(
    "given", ["Grüße", "Grüße".encode(), bytearray("Grüße".encode()), memoryview("Grüße".encode())]
)
def test_text_and_bytes_like_data_are_converted_to_bytes(given: object) -> None:
    assert arguments.data("value", given) == "Grüße".encode()


@pytest.mark.parametrize("given", [1, 1.5, True, {"a": 1}, ["a"], object()])
def test_other_data_types_must_be_serialized_first(given: object) -> None:
    with pytest.raises(TypeError, match=r"key: expected str, bytes or None, got .*serialize it first"):
        arguments.data("key", given)


@pytest.mark.parametrize(
    "given",
    [{"a": "b", "n": None}, [("a", b"b"), ("n", None)], (["a", "b"], ["n", None]), iter([("a", "b"), ("n", None)])],
)
def test_headers_are_a_mapping_or_pairs(given: object) -> None:
    assert arguments.headers(given) == (("a", b"b"), ("n", None))


def test_headers_may_repeat_a_name() -> None:
    assert arguments.headers([("a", "1"), ("a", "2")]) == (("a", b"1"), ("a", b"2"))
    assert arguments.headers(None) == ()


@pytest.mark.parametrize("given", ["a=b", b"ab", 5, ["ab"], [("a", "b", "c")], {"a": 5}, {5: "a"}])
def test_invalid_headers_are_rejected(given: object) -> None:
    with pytest.raises(TypeError, match="expected"):
        arguments.headers(given)


def test_config_values_are_converted_to_property_strings() -> None:
    given = {
        "retention.ms": 1000,
        "cleanup.policy": ["compact", "delete"],
        "preallocate": False,
        "min.cleanable.dirty.ratio": 0.5,
        "segment.ms": timedelta(minutes=1),
        "log.retention.hours": timedelta(days=2),
        "log.dirs": [Path("/a"), Path("/b")],
        "compression.type": "zstd",
    }
    assert arguments.configs(given) == {  # type: ignore[arg-type]
        "retention.ms": "1000",
        "cleanup.policy": "compact,delete",
        "preallocate": "false",
        "min.cleanable.dirty.ratio": "0.5",
        "segment.ms": "60000",
        "log.retention.hours": "48",
        "log.dirs": "/a,/b",
        "compression.type": "zstd",
    }


@pytest.mark.parametrize("given", [{"a": None}, {"a": b"x"}, {"a": {"b": 1}}, {"a": timedelta(1)}, {1: "a"}, "a=b", 5])
def test_invalid_configs_are_rejected(given: object) -> None:
    with pytest.raises(TypeError, match="expected"):
        arguments.configs(given)  # type: ignore[arg-type]


def test_timestamps_and_durations_are_converted() -> None:
    assert arguments.timestamp(datetime(2020, 1, 1, tzinfo=UTC)) == 1_577_836_800_000
    assert arguments.timestamp(12) == 12
    assert arguments.seconds("timeout", timedelta(minutes=1)) == 60
    assert arguments.seconds("timeout", 0.5) == 0.5
    with pytest.raises(TypeError, match="Unix milliseconds"):
        arguments.timestamp(1577836800.5)
    with pytest.raises(TypeError, match="timeout: expected seconds or a timedelta"):
        arguments.seconds("timeout", "5")
    with pytest.raises(ValueError, match="timeout: expected seconds or a timedelta, got NaN"):
        arguments.seconds("timeout", float("nan"))


@pytest.mark.parametrize(("given", "sent"), [("all", -1), (-1, -1), (1, 1), ("0", 0)])
def test_acks_are_converted_to_wire_values(given: object, sent: int) -> None:
    assert arguments.acks(given) == sent


@pytest.mark.parametrize("given", ["none", 2, True, None])
def test_invalid_acks_are_rejected(given: object) -> None:
    with pytest.raises(ValueError, match="'all'"):
        arguments.acks(given)
