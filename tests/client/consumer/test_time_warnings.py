"""Tests the warnings about times in filters, their advice, and that `consume` and the console show each once."""

from __future__ import annotations

import re
from types import SimpleNamespace

import pytest

from blumfeld.cli.records.record_selection import RecordSelector
from blumfeld.client.consumer.consumer import Consumed
from blumfeld.client.consumer.filters import Content, Filter
from blumfeld.console.schemas import Decoder
from blumfeld.console.search import Matcher
from tests.client.connect_records import envelope
from tests.client.consumer.comparisons import OPERATORS

MIDNIGHT_MS = 1772323200000  # 2026-03-01
HOUR_MS = 3_600_000


def row(stored, name="Timestamp"):
    field = {
        "field": "at",
        "type": "string" if isinstance(stored, str) else "int64",
        "name": f"io.debezium.time.{name}",
    }
    return Consumed("t", 0, 0, 0, None, envelope({"type": "struct", "fields": [field]}, {"at": stored}), ())


ROWS = {hour: row(MIDNIGHT_MS + hour * HOUR_MS) for hour in (-1, 0, 9, 23, 24)}


def warnings_of(text, record):
    where, content = Filter(text), Content(record)
    where.matches(content)
    return where.warnings + content.warnings


def hours_found(text):
    assert not any(warnings_of(text, record) for record in ROWS.values())
    return [hour for hour, record in ROWS.items() if Filter(text).matches(Content(record))]


@pytest.mark.parametrize("operator", [*OPERATORS, ":"])
@pytest.mark.parametrize(
    ("record", "is_timestamp"),
    [
        (ROWS[0], True),
        (ROWS[24], True),
        (row("2026-03-01T09:00:00Z", "ZonedTimestamp"), True),
        (row(20513, "Date"), False),
        (row("2026-03-01Z", "IsoDate"), False),
        (row(None), False),
    ],
)
def test_a_date_causes_a_warning_only_if_it_must_equal_a_timestamp(operator, record, is_timestamp):
    warnings = warnings_of(f".at{operator}2026-03-01", record)
    assert ["midnight" in warning for warning in warnings] == [True] * (is_timestamp and operator in ("=", "!="))


@pytest.mark.parametrize(
    ("text", "hours"),
    [
        (".at=2026-03-01", [0, 9, 23]),
        (".payload.at = 2026-3-1", [0, 9, 23]),
        (".at!=2026-03-01", [-1, 24]),
        (".at=2026-03", [0, 9, 23, 24]),
        (".at=2026", [-1, 0, 9, 23, 24]),
        ('.at!="2026-03-01 09"', [-1, 0, 23, 24]),
    ],
)
def test_the_advice_finds_the_whole_period(text, hours):
    (warning,) = warnings_of(text, ROWS[9])
    assert hours_found(re.search("Use (.*) for the whole", warning)[1]) == hours


@pytest.mark.parametrize("operator", ["=", "!="])
@pytest.mark.parametrize("operand", ["null", '""', 0, MIDNIGHT_MS, "infinity", "2026-03-01T10:00", "2026-03-01T10:00Z"])
@pytest.mark.parametrize("record", [ROWS[0], row("2026-03-01T09:00:00Z", "ZonedTimestamp")])
def test_a_readable_operand_causes_no_warning(operator, operand, record):
    assert not warnings_of(f".at{operator}{operand}", record)


@pytest.mark.parametrize("operator", [*OPERATORS, ":"])
@pytest.mark.parametrize("time", ["08:30", "8:30:15.5", "08:30+01:00", "9am"])
@pytest.mark.parametrize("form", ["{}2026-03-01 {}", '(tea OR {} "2026-03-01"  {})'])
def test_an_unquoted_time_after_a_date_causes_a_warning_without_any_record(operator, time, form):
    (warning,) = Filter(form.format(f".at{operator}", time)).warnings
    assert warning.endswith(f'as in .at{operator}"2026-03-01 {time}".')


def test_the_quoted_time_of_the_advice_finds_the_later_rows():
    (warning,) = Filter(".at>2026-03-01 08:30").warnings
    assert hours_found(re.search(r"as in (.*)\.", warning)[1]) == [9, 23, 24]


@pytest.mark.parametrize(
    "text",
    [
        *(
            f".at>2026-03-01 {rest}"
            for rest in ('"08:30"', "AND 08:30", "OR 08:30", "-08:30", "key:08:30", "42", "tea")
        ),
        "2026-03-01 08:30",
        ".id=5 08:30",
    ],
)
def test_a_time_that_is_meant_as_text_causes_no_warning(text):
    assert not Filter(text).warnings


async def test_consume_and_the_console_show_each_warning_once(capsys, monkeypatch):
    monkeypatch.setattr("blumfeld.cli.records.record_selection.is_registry_disabled", lambda: True)
    where = Filter(".at=2026-03-01 OR .at=noon OR .at>2026-03-01 08:30")
    unset = dict.fromkeys(("stops_at_end", "registry", "raw", "as_json", "template"))
    selector, matcher = RecordSelector(None, SimpleNamespace(where=where, **unset)), Matcher(where, Decoder([]), "t")
    is_wanted, _ = matcher.callbacks
    for hour, record in ROWS.items():
        assert await selector.matches(record) == selector.may_match(record) == is_wanted(record) == (hour == 0)
    selector.report()
    assert len(matcher.warnings) == 3
    assert capsys.readouterr().err.splitlines() == [f"Warning: {warning}" for warning in matcher.warnings]
