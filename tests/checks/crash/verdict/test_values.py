"""The comparisons of two values on which the rules for changed fields rest."""

from dataclasses import replace

import pytest

from blumfeld.checks.crash.verdict.content import Reference
from blumfeld.checks.crash.verdict.dead_letters import words
from blumfeld.checks.crash.verdict.expectation import Cell
from blumfeld.checks.crash.verdict.values import Change
from tests.checks.crash.verdict.models import effect


@pytest.mark.parametrize(
    ("clean", "actual", "has_counted"),
    [
        ("0", "1", True),
        ("1", "2", True),
        ("0.1s", "1.6s", True),
        ("0", "-3", True),
        ("try 1 of 5", "try 2 of 5", True),
        ("of 5, try 1", "of 5, try 2", True),
        ("1.1", "2", False),
        ("2", "3", False),
        ("1", "0", False),
        ("1", "1.0", False),
        ("1", "-1", False),
        ("try 1", "step 2", False),
        ("1", "2 of 3", False),
        ("new", "old", False),
    ],
)
def test_a_count_starts_at_about_zero_and_moves_away_from_it(clean, actual, has_counted):
    before, after = (effect("out", {"n": value}) for value in (clean, actual))
    assert Change(Cell("out", None), before, after, frozenset(["value.n"])).has_counted("value.n") == has_counted


@pytest.mark.parametrize(
    ("line", "columns"),
    [
        ("a b||c", ["a b", "", "c"]),
        ("a b,c", ["a", "b", "c"]),
        ("a b|\ufffd", ["a", "b", "\ufffd"]),
        ("a b|\1c", [*"abc"]),
    ],
)
def test_only_a_printable_row_is_split_at_its_bars_alone(line, columns):
    assert list(effect("out", line).fields.values()) == columns


def test_the_parents_and_sequences_of_a_row_are_neither_compared_nor_shown():
    row = effect("(table items)", "1|tea")
    linked = replace(row, references=[Reference({}, row)], serials=frozenset(["value.1"]))
    assert (linked, repr(linked)) == (row, repr(row))


def test_words_end_at_a_separator_a_digit_or_a_change_of_case():
    assert words(["ordersDLQ-2", "HTTPError_x9y", "größe"]) == {"orders", "dlq", "http", "error", "x", "y", "größe"}
