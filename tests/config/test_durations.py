"""Tests for parsing ISO 8601 durations and their short forms."""

from __future__ import annotations

import pytest

from blumfeld.config.durations import duration, milliseconds


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("PT1S", 1_000),
        ("P1D", 86_400_000),
        ("P1DT2H3M4.5S", 93_784_500),
        ("pt0.0019s", 1),
        ("PT-1S", None),
        ("-PT1S", None),
        ("P", None),
        ("PT", None),
        ("1h", None),
        ("P1M", None),
        ("", None),
        ("PT" + "9" * 30 + "S", None),
    ],
)
def test_iso_durations_are_parsed_to_milliseconds(text: str, expected: int | None) -> None:
    if expected is None:
        with pytest.raises(ValueError, match="duration"):
            milliseconds(text)
    else:
        assert milliseconds(text) == expected


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("90m", 5400),
        ("1d12h", 129_600),
        ("1.5s", 1.5),
        ("7D", 604_800),
        ("PT1M", 60),
        ("P1D", 86_400),
        ("P1H30M", 5400),
    ],
)
def test_short_duration_forms_are_accepted(text, seconds):
    assert duration(text) == seconds * 1000


@pytest.mark.parametrize("text", ["P1M", "p1m", "P1M2D", "P1MT5M", "P1Y", "P1Y2M", "1y", "2mo", "P1M30S"])
def test_months_and_years_are_rejected(text):
    with pytest.raises(ValueError, match="months or years"):
        duration(text)


@pytest.mark.parametrize("text", ["", "P", "T", "PT", "5", "-5m", "PT-5M", "soon", "9" * 400 + "d"])
def test_malformed_duration_is_rejected(text):
    with pytest.raises(ValueError, match="is not a duration such as"):
        duration(text)
