"""Every check that has met nothing says "not exercised", why, and what to change."""

from collections.abc import Callable
from typing import NamedTuple

import pytest

from blumfeld.checks.crash.scenarios import SCENARIOS
from blumfeld.checks.crash.verdict.content import PROBE
from tests.checks.crash.simulated import crash_test, not_exercised


class Row(NamedTuple):
    """A function that performs an empty run and returns what the user reads, and two parts of that text."""

    run: Callable[..., str]
    why: str
    change: str


def scenario(*, is_checked, **traits):
    """Return the empty run of the scenario that names the row. `is_checked` is where `--json` lists it."""

    def run(name, _):
        report = crash_test(name, **traits)
        assert report.findings == []
        assert (name in report.checked) == is_checked
        assert any(gap.scenario == name for gap in report.gaps) != is_checked
        assert report.exit_code(is_strict=False) == (0 if is_checked else 1)
        assert list(report.lines())[-1].endswith(f"not exercised: {name}.") == is_checked
        (note,) = not_exercised(report)
        return note

    return run


NO_REQUEST = scenario(is_checked=False, evades_faults=True, has_transactions=True)
NO_API_REQUEST = Row(scenario(is_checked=False, evades_faults=True, has_api=True), "no request to API_URL", "address")
UNREAD_TOPIC = Row(scenario(is_checked=True, ignored_topic="refunds"), "odd record in refunds-0", "--input")
TABLE = {
    "hold-output": Row(NO_REQUEST, "no matching produce", "--reset"),
    "kill-before-commit": Row(NO_REQUEST, "no matching offset_commit", "--reset"),
    "kill-after-commit": Row(NO_REQUEST, "no matching offset_commit", "--reset"),
    "kill-before-txn-end": Row(NO_REQUEST, "no matching end_txn", "--reset"),
    "kill-after-txn-end": Row(NO_REQUEST, "no matching end_txn", "--reset"),
    "sigterm": Row(scenario(is_checked=True, place=PROBE), "no unfinished input", "--dependency"),
    "retry-output": Row(NO_REQUEST, "no matching produce", "--reset"),
    "reject-output": Row(NO_REQUEST, "no matching produce", "--reset"),
    "outage": Row(NO_REQUEST, "no matching produce", "--reset"),
    "second-instance": Row(scenario(is_checked=True, evades_faults=True), "no output was in flight", "add inputs"),
    "hold-dependency": NO_API_REQUEST,
    "fail-dependency": NO_API_REQUEST,
    "lose-reply": NO_API_REQUEST,
    "tombstone": UNREAD_TOPIC,
    "null-key": UNREAD_TOPIC,
    "no-headers": UNREAD_TOPIC,
    "invalid-json": UNREAD_TOPIC,
    "invalid-utf8": UNREAD_TOPIC,
    "unknown-schema": UNREAD_TOPIC,
    "empty-object": UNREAD_TOPIC,
}


def test_every_scenario_has_a_row():
    assert SCENARIOS.keys() - TABLE.keys() == set()


@pytest.mark.parametrize("name", TABLE)
def test_an_empty_run_says_why_and_what_to_change(name, request):
    row = TABLE[name]
    text = row.run(name, request)
    assert "not exercised" in text.lower()
    assert row.why in text
    assert row.change in text
