"""The report's grouping, summary, exit code and JUnit XML."""

from xml.etree import ElementTree

import pytest

from blumfeld.checks.crash.report import Finding, Gap, Report
from blumfeld.checks.crash.report_directory import junit_xml
from blumfeld.checks.crash.timeline import timeline


def lost(scenario, cause, place="invoices", output=()):
    return Finding("lost", scenario, "Lost.", [], [f"{place}: o-1"], [], output, "Fix.", "command", cause, [place])


def report_of(*findings):
    report = Report(checked=dict.fromkeys(finding.scenario for finding in findings))
    for finding in findings:
        report.add_finding(finding)
    return report


@pytest.mark.parametrize(
    ("second", "headings"),
    [
        (lost("outage", "early-commit"), ["hold-output, outage"]),
        (lost("outage", "ignored-error"), ["hold-output, outage"]),
        (lost("outage", "ignored-error", "emails"), ["hold-output", "outage"]),
        (lost("outage", "skipped-redelivery"), ["hold-output", "outage"]),
    ],
)
def test_the_text_groups_findings_by_cause_and_json_does_not(second, headings):
    report = report_of(lost("hold-output", "early-commit"), second)
    assert [line for line in report.lines() if line.startswith("lost")] == [f"lost in {h}: Lost." for h in headings]
    assert len(report.to_json()["findings"]) == 2


@pytest.mark.parametrize(("scenario", "count"), [("kill-after-commit", 1), ("retry-output", 2)])
def test_commits_out_of_order_explain_the_losses_at_errors_only_if_they_occur_without_any(scenario, count):
    report = report_of(lost(scenario, "commit-out-of-order"), lost("reject-output", "ignored-error"))
    assert sum(line.startswith("lost") for line in report.lines()) == count


def test_the_runs_for_several_topics_give_one_finding():
    (finding,) = report_of(lost("outage", "ignored-error"), lost("outage", "ignored-error", "emails")).findings
    assert finding.effects == ["invoices: o-1", "emails: o-1"]


@pytest.mark.parametrize(
    ("checked", "gaps", "codes", "ending"),
    [
        (["sigterm"], [], (0, 0), "Not checked: nothing."),
        (["sigterm"], [Gap("outage", "why", False)], (0, 0), "Not checked: 1 that does not apply."),
        (["sigterm"], [Gap("outage", "why", True)], (0, 1), "Not checked: outage."),
        (["sigterm"], [Gap("sigterm", "why", True)], (0, 1), "Not checked: part of sigterm."),
        (["sigterm"], [Gap("clean", "why", True)], (0, 1), "Not checked: part of clean."),
        ([], [Gap("outage", "why", False)], (1, 1), "No scenario could be checked."),
    ],
)
def test_what_was_not_checked_sets_the_last_line_the_exit_code_and_the_xml(checked, gaps, codes, ending):
    report = Report(checked=dict.fromkeys(checked), gaps=gaps)
    assert list(report.lines())[-1].endswith(ending)
    for is_strict, code in zip((False, True), codes, strict=True):
        assert report.exit_code(is_strict=is_strict) == code
        (suite,) = ElementTree.fromstring(junit_xml(report, is_strict=is_strict))
        assert (suite.get("errors"), suite.get("skipped")) == (str(code), str(len(gaps) - code))


@pytest.mark.parametrize("scenarios", [["sigterm", "outage"], ["outage"]])
def test_a_write_to_the_original_keeps_the_findings_and_exit_code_1_but_no_pass(scenarios):
    report = report_of(lost("outage", "ignored-error"))
    report.checked |= dict.fromkeys(scenarios)
    report.keep_only_findings(scenarios, "the original was written to")
    text = "\n".join(report.lines())
    assert "lost in outage" in text
    assert f"Not checked ({scenarios[0]}): the original was written to" in text
    assert (report.exit_code(is_strict=False), list(report.checked)) == (1, ["outage"])
    (suite,) = ElementTree.fromstring(junit_xml(report, is_strict=False))
    assert (suite.get("failures"), suite.get("errors")) == ("1", str(len(scenarios) - 1))


def test_any_output_of_a_service_is_valid_in_the_xml():
    report = report_of(lost("outage", "ignored-error", output=["</failure>&\x00\x1b\uffff"]))
    assert report.exit_code(is_strict=True) == 3
    assert "</failure>&" in ElementTree.fromstring(junit_xml(report, is_strict=False)).findtext(".//failure")


def test_a_long_timeline_keeps_the_fault():
    notes = [(second * 1000, f"step {second}.") for second in range(50)]
    for fault in notes:
        lines = timeline(notes, [], [], fault)
        assert len(lines) <= 17
        assert any(line.endswith(fault[1]) for line in lines)
