"""Every check that has met nothing says "not exercised", why, and what to change."""

from dataclasses import dataclass

import pytest

from blumfeld.checks.crash.scenarios import SCENARIOS
from blumfeld.checks.crash.verdict.content import PROBE
from tests.checks.crash.simulated import crash_test, not_exercised
from tests.checks.empty_runs import EMPTY_RUNS, IN_PROCESS


@dataclass(frozen=True)
class EmptyScenario:
    """A service that a scenario's fault misses, two parts of the note, and whether `--json` lists it as checked."""

    traits: dict
    why: str
    change: str
    is_checked: bool

    def run(self, name):
        report = crash_test(name, **self.traits)
        assert report.findings == []
        assert (name in report.checked) == self.is_checked
        assert any(gap.scenario == name for gap in report.gaps) != self.is_checked
        assert report.exit_code(is_strict=False) == (0 if self.is_checked else 1)
        assert list(report.lines())[-1].endswith(f"not exercised: {name}.") == self.is_checked
        (note,) = not_exercised(report)
        assert self.why in note
        assert self.change in note
        return note


EVADES = {"evades_faults": True}
NO_REQUEST = EmptyScenario(EVADES | {"has_transactions": True}, "sent no matching", "--reset", is_checked=False)
NO_API_REQUEST = EmptyScenario(EVADES | {"has_api": True}, "no request to API_URL", "address", is_checked=False)
UNREAD_TOPIC = EmptyScenario({"ignored_topic": "refunds"}, "odd record in refunds-0", "--input", is_checked=True)
TABLE = {
    "hold-output": NO_REQUEST,
    "kill-before-commit": NO_REQUEST,
    "kill-after-commit": NO_REQUEST,
    "kill-before-txn-end": NO_REQUEST,
    "kill-after-txn-end": NO_REQUEST,
    "sigterm": EmptyScenario({"place": PROBE}, "no unfinished input", "--dependency", is_checked=True),
    "retry-output": NO_REQUEST,
    "reject-output": NO_REQUEST,
    "outage": NO_REQUEST,
    "second-instance": EmptyScenario(EVADES, "no output was in flight", "add inputs", is_checked=True),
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
    **EMPTY_RUNS,
}


def test_every_scenario_has_a_row():
    assert SCENARIOS.keys() - TABLE.keys() == set()


@pytest.mark.quick_sample(one_in=10)
@pytest.mark.parametrize(
    "name",
    [name if name in {*SCENARIOS, *IN_PROCESS} else pytest.param(name, marks=pytest.mark.slow) for name in TABLE],
)
def test_an_empty_run_says_why_and_what_to_change(name, tmp_path):
    row = TABLE[name]
    assert "not exercised" in (row.run(name) if name in SCENARIOS else row(tmp_path))
