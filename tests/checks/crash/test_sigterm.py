"""SIGTERM reaches a service while it has unfinished work, or the report says that it did not."""

import pytest

from blumfeld.checks.crash import NotChecked, check, clean_runs, sigterm
from blumfeld.checks.crash.report_directory import junit_xml
from blumfeld.checks.crash.run import Run
from blumfeld.checks.crash.verdict.content import PROBE
from blumfeld.checks.crash.verdict.outcome import Outcome
from tests.checks.crash.simulated import ORDERS, crash_test, not_exercised

WORK = {"output": {}, "buffer": {"place": PROBE, "buffer_s": 1}, "request": {"place": PROBE, "has_api": True}}


@pytest.mark.quick_sample(one_in=3)
@pytest.mark.parametrize("work", WORK)
def test_a_commit_of_unfinished_work_is_a_loss(work):
    report = crash_test("sigterm", **WORK[work], commits_early_at="sigterm")
    assert [finding.cause for finding in report.findings] == ["unfinished-shutdown"]
    assert not not_exercised(report)


@pytest.mark.quick_sample(one_in=3)
@pytest.mark.parametrize("work", WORK)
def test_a_service_that_finishes_its_work_passes(work):
    report = crash_test("sigterm", **WORK[work])
    assert report.exit_code(is_strict=True) == 0
    assert not not_exercised(report)


@pytest.mark.quick_sample(one_in=3)
@pytest.mark.parametrize(("timeout_s", "delay_s"), [(0.5, 0), (1, 0), (1, 1.7)])
def test_a_service_may_time_out_on_the_held_request_and_record_the_failure(timeout_s, delay_s):
    report = crash_test("sigterm", **WORK["request"], write_timeout_s=timeout_s, notices_sigterm_after_s=delay_s)
    assert report.exit_code(is_strict=True) == 0
    assert ("sigterm", "inputs went to probe instead") in report.notes


@pytest.mark.slow
def test_a_release_before_the_service_stops_is_in_the_summary_and_changes_no_result():
    prompt, slow = (crash_test("sigterm", notices_sigterm_after_s=delay_s) for delay_s in (0, 3))
    *_, reason, summary = slow.lines()
    assert reason.startswith("Not exercised (sigterm): the held output to invoices was released 1.5 s after SIGTERM")
    assert summary.endswith("Not checked: nothing. Passed, but not exercised: sigterm.")
    assert slow.exit_code(is_strict=True) == 0
    assert slow.to_json() | {"notes": []} == prompt.to_json() | {"notes": []}
    assert junit_xml(slow, is_strict=True) == junit_xml(prompt, is_strict=True)


@pytest.mark.quick_sample(one_in=4)
@pytest.mark.parametrize("work", ["output", "request"])
@pytest.mark.parametrize("delay_s", [1.7, 3])
def test_a_bug_that_the_release_hides_gets_a_note(work, delay_s):
    report = crash_test("sigterm", **WORK[work], notices_sigterm_after_s=delay_s, commits_early_at="sigterm")
    assert any("released 1.5 s after SIGTERM" in note for _, note in report.notes)


@pytest.mark.quick_sample(one_in=6)
@pytest.mark.parametrize("work", WORK)
@pytest.mark.parametrize("delay_s", [3, 5.1])
def test_work_that_ends_long_before_the_service_stops_is_no_evidence(work, delay_s):
    (note,) = not_exercised(crash_test("sigterm", **WORK[work], notices_sigterm_after_s=delay_s))
    assert "no sign of stopping" in note
    assert "exec" in note


@pytest.mark.quick_sample(one_in=3)
@pytest.mark.parametrize("probe_s", [0.1, 0.7, 3])
def test_a_slow_probe_does_not_delay_the_signal_until_the_buffer_is_written(monkeypatch, probe_s):
    probe_now, stop, buffered = Run.probe_now, Run.stop, []

    def probe_slowly(run):
        run.broker.clock.sleep(probe_s)
        for process in run.broker.processes:
            process.work()
        return probe_now(run)

    def note_buffer_and_stop(run, *arguments, **options):
        buffered.extend(order for process in run.broker.processes for order in process._buffer)
        stop(run, *arguments, **options)

    monkeypatch.setattr(Run, "probe_now", probe_slowly)
    monkeypatch.setattr(Run, "stop", note_buffer_and_stop)
    report = crash_test("sigterm", place=PROBE, buffer_s=0.5)
    assert buffered, "no SIGTERM met a buffered order"
    assert report.exit_code(is_strict=True) == 0


def test_a_variant_without_a_result_is_only_a_note(monkeypatch):
    def fail(*_, **__):
        raise NotChecked("the service did not fetch its input")

    monkeypatch.setattr(sigterm, "_stop_after_fetch", fail)
    report = crash_test("sigterm", **WORK["buffer"])
    assert report.exit_code(is_strict=True) == 0
    assert any("after a fetch has no result" in note for _, note in report.notes)
    assert not_exercised(report)


@pytest.mark.quick_sample(one_in=3)
@pytest.mark.parametrize("doubt", ["unknown", "undecided", "counter"])
def test_a_doubt_in_a_variant_is_only_a_note(monkeypatch, doubt):
    verdicts = iter([[], [Outcome(doubt, "a total differs", effects=["7"])]])
    monkeypatch.setattr(check, "judge", lambda *_: next(verdicts))
    report = crash_test("sigterm", **WORK["buffer"])
    assert report.exit_code(is_strict=True) == 0
    assert ("sigterm", "with the fault after a fetch, a total differs") in report.notes


@pytest.mark.slow
def test_an_experiment_for_a_variant_changes_only_the_notes(monkeypatch):
    stepwise = clean_runs.stepwise

    def stepwise_with_other_effects(run):
        stepwise(run)
        run.broker.store(ORDERS[-1:])

    usual = crash_test("sigterm", **WORK["buffer"], billed=ORDERS[:-1])
    verdicts = iter([[], [Outcome("unknown", "a row differs", effects=["7"], needs="stepwise")], []])
    monkeypatch.setattr(check, "judge", lambda *_: next(verdicts))
    monkeypatch.setattr(clean_runs, "stepwise", stepwise_with_other_effects)
    report = crash_test("sigterm", **WORK["buffer"], billed=ORDERS[:-1])
    assert report.to_json() | {"notes": []} == usual.to_json() | {"notes": []}
