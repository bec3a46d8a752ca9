"""Where an error entry begins and ends, and how much of it is kept and shown."""

import pytest

from blumfeld.testing.services.error_log import (
    _MAX_HELD_LINES,
    _MAX_MESSAGE_LINES,
    MAX_ENTRY_CHARS,
    ErrorEntry,
    ErrorScanner,
    shortened,
)
from blumfeld.testing.services.report import _ENTRY_LINES, _FRAME_LINES, with_entry
from tests.testing.services.fakes import ERROR, TRACE

CAUSE = "Caused by: java.io.IOException: no disk"


@pytest.mark.parametrize("error", [ERROR, TRACE], ids=["line", "trace"])
@pytest.mark.parametrize("gap", [0, 1, _MAX_HELD_LINES - 1, _MAX_HELD_LINES, 2 * _MAX_HELD_LINES])
def test_a_cause_joins_an_entry_only_together_with_all_lines_before_it(error, gap):
    entries, lines = [], [error, *["some text"] * gap, CAUSE]
    scanner = ErrorScanner(entries.append)
    for line in lines:
        scanner.feed_lines(line)
    assert entries[0].text == ("\n".join(lines) if gap < _MAX_HELD_LINES else error)


@pytest.mark.parametrize("error", [ERROR, TRACE], ids=["line", "trace"])
@pytest.mark.parametrize("gap", [0, 1, _MAX_MESSAGE_LINES, _MAX_MESSAGE_LINES + 1])
def test_an_indented_detail_joins_an_entry_only_after_a_short_message(error, gap):
    entries, text = [], "\n".join([error, *["some text"] * gap, "  order 7"])
    ErrorScanner(entries.append).feed_lines(text)
    assert [entry.text for entry in entries] == [text if gap <= _MAX_MESSAGE_LINES else error]


@pytest.mark.parametrize(
    ("before", "heading"),
    [
        ([], []),
        ([], ["cannot bill"]),
        (["started"], ["cannot bill", "  order 7"]),
        ([], ["  order 7", "  room 8"]),
        (["started"], ["java.io.IOException: no disk", "for order 7"]),
        (["started"], ["WARN cannot bill", "java.io.IOException: no disk"]),
    ],
)
def test_a_stack_trace_begins_with_its_heading(before, heading):
    entries, frame = [], "\tat shop.Billing.run(Billing.java:7)"
    ErrorScanner(entries.append).feed_lines("\n".join([*before, *heading, frame]))
    assert [entry.text.split("\n") for entry in entries] == [[*heading, frame]]


def test_a_growing_entry_keeps_both_ends_in_bounded_memory():
    entry, lines = ErrorEntry(ERROR, False, True, 0, ""), [ERROR]
    for number in range(40):
        lines.append(f"{number:>{MAX_ENTRY_CHARS // 7}}")
        entry.add(lines[-1])
        assert entry.text == shortened("\n".join(lines), MAX_ENTRY_CHARS)
        assert sum(map(len, entry._lines)) <= 2 * MAX_ENTRY_CHARS


@pytest.mark.parametrize("indent", ["  ", ""])
@pytest.mark.parametrize("excess", [-1, 0, 1, 2])
def test_a_report_omits_only_the_middle_of_a_long_run_of_lines(indent, excess):
    limit = _FRAME_LINES
    lines = [f"line {number}" for number in range(limit + excess)]
    shown = with_entry("problem", "\n".join(indent + line for line in lines)).split("\n")[1:]
    assert list(map(str.strip, shown)) == ([*lines[: limit // 2], "…", *lines[-limit // 2 :]] if excess > 0 else lines)


def test_a_report_limits_an_entry_with_many_causes():
    shown = with_entry("problem", "\n".join(f"cause {number}\n  frame" for number in range(_ENTRY_LINES))).split("\n")
    assert (len(shown), shown[1].strip(), shown[-2].strip()) == (
        _ENTRY_LINES + 2,
        "cause 0",
        f"cause {_ENTRY_LINES - 1}",
    )
