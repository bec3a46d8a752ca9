"""Tests how filters compare Kafka Connect's times, and timestamps in plain text, with operands in other spellings."""

from __future__ import annotations

import json
from itertools import product

import pytest

from blumfeld.client.consumer.consumer import Consumed
from blumfeld.client.consumer.filters import Content, Filter
from tests.client.connect_records import envelope
from tests.client.consumer.comparisons import TRUE_OPERATORS, true_operators


def record(name, stored):
    schema = {"type": "string" if isinstance(stored, str) else "int64", "name": f"io.debezium.time.{name}"}
    return Consumed("t", 0, 0, 0, None, envelope(schema, stored), ())


AT = record("Timestamp", 1781100000000)  # 2026-06-10T14:00:00
ZONED = record("ZonedTimestamp", "2026-06-10T14:00:00.000000Z")
DAY = record("Date", 20614)  # 2026-06-10
NINE = record("Time", 9 * 3_600_000)
HUNDRED_HOURS = record("MicroDuration", 100 * 3_600_000_000)
TIMESTAMPS = {
    "=": (
        *("2026-06-10 14:00", "2026-06-10T14:00", "2026-06-10t14:00:00z", "2026-06-10 14:00:00.000", "2026-6-10 14Z"),
        *("2026-06-10T16:00+02:00", "2026-06-11 0:00+10", "2026-06-10 08:30:00 -0530", "2026-06-10 14:00:00,0 UTC"),
    ),
    "<": ("2026-06-10 18:00", "2026-06-10T14:00:00.000000001Z", "2026-06-10 15", "2026-07", "2027", "infinity"),
    ">": (
        "2026-06-10T9:00",
        "2026-06-10T15:00+02:00",
        "2026-06-10",
        "2026-06-10T14",
        "2026-6-9",
        "2026-06",
        "2026",
        "-infinity",
    ),
}
CASES = [
    *((at, order, text) for at in (AT, ZONED) for order, texts in TIMESTAMPS.items() for text in texts),
    *((DAY, "=", text) for text in ("2026-06-10", "2026-6-10", "2026-06-10 00:00", "2026-06-10T02:00+02:00")),
    *((NINE, "=", text) for text in ("9:00", "09:00", "09:00:00.0Z", "11:00+02:00", "23:00-10:00")),
    *((record("Date", days), "=", f"{text} 0:00") for days, text in ((-719162, "0001-01-01"), (11016, "2000-02-29"))),
    (record("Date", 47541), "=", "2100-02-28 24:00"),
    (record("Time", 23 * 3_600_000), "=", "1:00+02:00"),
    *((DAY, "<", "2026-06-10 0:01"), (DAY, ">", "2026-06"), (NINE, "<", "10:00"), (NINE, ">", "8:59:59.9")),
    *((HUNDRED_HOURS, ">", "26:00"), (record("MicroDuration", -2_000_000), "<", "-0:00:01"), (NINE, "<", "09:3")),
    *((record("Date", 2146033979), ">", text) for text in ("9999-12-31", "2026-03", "2026", "2026-03-01 9:00")),
    *((record("Date", -2147472691), "<", text) for text in ("0001-01-01", "2026-03", "2026", "infinity")),
]


@pytest.mark.parametrize(("stored", "order", "operand"), CASES)
def test_an_operand_is_compared_by_its_value(stored, order, operand):
    for field in (".payload", "value"):
        content = Content(stored)
        assert true_operators(field, operand, content) == TRUE_OPERATORS[order]
        assert not [warning for warning in content.warnings if "as text" in warning]


@pytest.mark.parametrize("operand", ["2026-06-10 14", "2026-06-10T16:00+02:00", "06-10"])
def test_a_substring_can_have_another_spelling(operand):
    assert Filter(f'.payload:"{operand}"').matches(Content(AT))


@pytest.mark.parametrize(
    ("stored", "operand"),
    [
        *(
            (AT, text)
            for text in (
                "yesterday",
                "10.06.2026",
                "9:00",
                "2026-31-01",
                "2026-06-10 2:00 pm",
                "2026-6",
                "2026-06-10T9",
            )
        ),
        *((NINE, "2026-06-10"), (NINE, "9am"), (DAY, "06/10/2026"), (DAY, "2026-06-10+02:00")),
    ],
)
def test_other_text_causes_a_warning(stored, operand):
    content = Content(stored)
    assert not Filter(f'.payload="{operand}"').matches(content)
    Filter(f'.payload>"{operand}"').matches(content)
    compared, ordered = content.warnings
    assert f"compares {operand!r} as text" in compared
    assert f"orders {operand!r} as text" in ordered


@pytest.mark.parametrize("stored", [record("Timestamp", 1781049600000), record("ZonedTimestamp", "2026-06-10T00:00Z")])
@pytest.mark.parametrize(("operand", "order"), [("2026-06-09", ">"), ("2026-6-10", "="), ("2026-06-11", "<")])
def test_a_date_is_its_midnight(stored, operand, order):
    assert true_operators(".payload", operand, Content(stored)) == TRUE_OPERATORS[order]


@pytest.mark.parametrize(
    ("days", "order"),
    [
        *((days, ">") for days in (2146033979, -2147472692, -622191234, -622191233)),
        *((days, "<") for days in (-2147472691, -625821272, -625821271)),
    ],
)
def test_debeziums_infinite_dates_are_beyond_every_date(days, order):
    content = Content(record("Date", days))
    for operand in ("0001-01-01", "2026-12-31", "9999-12-31", "2026-03-01 9:00"):
        assert true_operators(".payload", operand, content) == TRUE_OPERATORS[order]
    assert Filter(f".payload={'infinity' if order == '>' else '-infinity'} .payload={days}").matches(content)
    assert Filter(f".payload{order}2026 .payload{order}2026-03").matches(content)
    assert not content.warnings


def plain(text):
    return Content(Consumed("t", 0, 0, 0, text.encode(), json.dumps({"at": text}).encode(), [("at", text.encode())]))


LOCAL = {"2026-03-01T08:59:59.9": 0, "2026-03-01 9:00": 1, "2026-03-01T09:00:00.000": 1, "2026-03-01 10:00": 2}
WITH_ZONE = {
    "2026-03-01T10:00+02:00": 0,
    "2026-03-01 09:00Z": 1,
    "2026-02-28T23:00:00-10": 1,
    "2026-03-01T10:00+01:00[Europe/Paris]": 1,
    "2026-03-01T08:00-0200": 2,
}
"""Timestamps and their ranks in time."""


@pytest.mark.slow
@pytest.mark.parametrize("field", [".at", "key", "header.at"])
def test_plain_text_is_compared_by_time_only_if_both_sides_have_a_zone_or_neither(field):
    ranks = LOCAL | WITH_ZONE
    for value, operand in product(ranks, repeat=2):
        content, is_by_time = plain(value), (value in LOCAL) == (operand in LOCAL)
        left, right = (ranks[value], ranks[operand]) if is_by_time else (value, operand)
        order = "=" if left == right else "<" if left < right else ">"
        assert true_operators(field, operand, content) == TRUE_OPERATORS[order], (value, operand)
        advice = "Remove the zone." if value in LOCAL else "Add Z or an offset such as +01:00."
        assert [warning.endswith(advice) for warning in content.warnings] == ([] if is_by_time else [True, True])


@pytest.mark.parametrize(
    ("value", "operand", "is_warned"),
    [
        *(("2026-03-01T09:00:00Z", operand, False) for operand in ("2026", "2026-03", "2026-03-01", "a", "infinity")),
        ("2026-03-01T09:00:00Z", "2026-03-01T10", False),
        ("2026-03-01T09:00:00Z", "2026-03-01 10", True),
        ("2026-03-01T09:00:00Z", "2026-03-01T10:00 CET", True),
        ("2026-03-01T09:00:00[Europe/Paris]", "2026-03-01 10:00", True),
        ("2026-03-01 10:00:00 +0100 CET", "2026-03-01 09:30:00Z", True),
        ("2026-03-01 10:00:00 +0100 CET", "2026-03-01 10:30:00 +0100 CET", False),
        ("2026-03-01 10:00:00 +0100 CET", "2026-03-01 09:30:00 +0000", True),
        ("2026-03-01T09:00:00Z INFO started", "2026-03-01T10:00:00Z", False),
        ("2026-03-01 09:00:00 INFO started", "2026-03-01 10:00", False),
        ("2026-03-01 09:00:00 INFO started", "2026-03-01 8:00", True),
        *((value, "2026-03-01 10:00", False) for value in ("2026-03-01", "infinity", "n/a", "9:00")),
    ],
)
def test_other_plain_text_keeps_the_order_of_the_text(value, operand, is_warned):
    content = plain(value)
    assert Filter(f'.at>"{operand}"').matches(content) == (value > operand)
    assert bool(content.warnings) == is_warned


@pytest.mark.parametrize(
    ("operand", "is_warned"), [("2026-03-01T09:00:00Z", True), ("2026-03-01 11:00:00 +0100 CET", False)]
)
def test_equality_with_an_unknown_format_causes_a_warning_if_the_operand_is_a_timestamp(operand, is_warned):
    content = plain("2026-03-01 10:00:00 +0100 CET")
    assert not Filter(f".at={operand}").matches(content)
    assert bool(content.warnings) == is_warned


@pytest.mark.parametrize("field", [".at", "key", "header.at"])
def test_a_batch_with_another_spelling_of_a_timestamp_is_not_skipped(field):
    assert Filter(f"{field}=2026-03-01T10:00+01:00").may_match(b"2026-02-28T23:00:00-10")


@pytest.mark.parametrize("value", [*LOCAL, *WITH_ZONE])
@pytest.mark.parametrize("operator", ["=", ">"])
def test_the_form_that_a_warning_suggests_is_compared_by_time(value, operator):
    content = plain(value)
    Filter(f'.at{operator}"2026-03-01 10:00 CET"').matches(content)
    (warning,) = content.warnings
    suggested, content = warning.partition("Use a form such as ")[2].rstrip("."), plain(value)
    assert Filter(f".at={suggested}").matches(content) == ((LOCAL | WITH_ZONE)[value] == 1)
    assert not content.warnings
