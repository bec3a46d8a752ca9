"""Tests the formatting of numbers, times and untrusted text."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from blumfeld.console import texts


@pytest.mark.parametrize(
    ("write", "value", "text"),
    [
        (texts.count, None, "–"),
        (texts.count, 0, "0"),
        (texts.count, 12_345, "12,345"),
        (texts.count, 999_999, "999,999"),
        (texts.count, 1_234_567, "1.23 M"),
        (texts.count, 999_950_000, "1 G"),
        (texts.size, 999, "999 B"),
        (texts.size, 1_000, "1 kB"),
        (texts.size, 123_456_789, "123 MB"),
        (texts.size, 1 << 62, "4.61 EB"),
        (texts.rate, 0, "0/s"),
        (texts.rate, 0.04, "0.0/s"),
        (texts.rate, 1234.5, "1,234/s"),
        (texts.growth, 1234.4, "+1,234/s"),
        (texts.growth, -0.4, "0/s"),
        (texts.growth, -3, "-3/s"),
        (texts.duration, 0.2, "0 s"),
        (texts.duration, 59, "59 s"),
        (texts.duration, 7_200, "2 h"),
        (texts.duration, 86_400, "1 day"),
        (texts.duration, 604_800, "7 days"),
        (texts.timestamp, -1, "–"),
        (texts.timestamp, 0, "1970-01-01T00:00:00.000Z"),
        (texts.timestamp, 1 << 62, str(1 << 62)),
    ],
)
def test_numbers_and_times_are_formatted(write: Callable[[float | None], str], value: float | None, text: str) -> None:
    assert write(value) == text


def test_invisible_characters_are_escaped() -> None:
    assert texts.visible("a\x1b[31m\x00b\u202egnp.exe\ud800") == r"a\x1b[31m\x00b\u202egnp.exe\ud800"
    assert texts.visible("Grüße\n\tمرحبا 👩‍🔬") == "Grüße\n\tمرحبا 👩‍🔬"
    assert texts.visible(7) == 7


@pytest.mark.parametrize(
    ("name", "value", "text"),
    [
        ("retention.ms", "604800000", "7 days"),
        ("segment.bytes", "1073741824", "1 GiB"),
        ("segment.bytes", "100000000", "100 MB"),
        ("retention.ms", "-1", ""),
        ("retention.ms", None, ""),
        ("flush.messages", "9223372036854775807", "no limit"),
        ("cleanup.policy", "delete", ""),
    ],
)
def test_config_values_are_humanized(name: str, value: str | None, text: str) -> None:
    assert texts.humanize_config(name, value) == text
