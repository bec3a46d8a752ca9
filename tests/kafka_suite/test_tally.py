"""Tests the verdicts that the tally gives to the journal of a run of Apache Kafka's tests."""

import json
import re

import pytest

from tests.kafka_suite.jars import HERE
from tests.kafka_suite.tally import Expectations, Journal, tally

CLASS = "kafka.server.FetchTest"
LISTS = Expectations("""
[[fails]]
reason = "Wording."
tests = ['FetchTest.testMessage']

[[excluded]]
reason = "Kerberos."
tests = ['GssapiTest', 'FetchTest.testKerberos']
""")


def event(kind, *methods, **fields):
    return json.dumps({"event": kind, "class": CLASS, "methods": methods, **fields})


def result(method, status, variant=""):
    return event("result", method, status=status, variant=variant, note="a note")


def attempt(method, *statuses):
    results = [result(method, status, f"#{number}") for number, status in enumerate(statuses, 1)]
    return [event("started", method), *results, event("finished", method)]


def judge(methods, lines, classes=(CLASS,), pattern=""):
    return tally(Journal([event("found", *methods), *lines]), classes, LISTS, pattern)


def verdicts(found):
    return {test.removeprefix(f"{CLASS}."): verdict for verdict, tests in found.tests.items() for test in tests}


def test_each_outcome_has_its_own_count():
    lines = attempt("testA", "passed", "failed", "skipped", "offline") + attempt("testMessage", "failed")
    found = judge(["testA", "testMessage", "testKerberos"], lines, [CLASS, "kafka.GssapiTest"])
    assert verdicts(found) == {
        "testA#1": "passed",
        "testA#2": "other failures",
        "testA#3": "skipped",
        "testA#4": "without a broker",
        "testMessage#1": "expected failures",
        "testKerberos": "excluded",
    }
    assert (found.finished_classes, found.excluded_classes) == ([CLASS], ["kafka.GssapiTest"])
    assert f"{CLASS}.testMessage#1 Wording." in found.report()
    assert not found.is_success


def test_a_run_succeeds_with_expected_failures_but_not_without_a_passed_test():
    lines = attempt("testA", "passed") + attempt("testMessage", "failed")
    assert judge(["testA", "testMessage"], lines).is_success
    assert not judge(["testA", "testMessage"], lines, pattern="testMessage").is_success


def test_an_expected_failure_that_passes_is_reported():
    found = judge(["testMessage"], attempt("testMessage", "passed"))
    assert found.unexpected_passes == [f"{CLASS}.testMessage#1"]
    assert not found.is_success


def test_a_timeout_is_never_expected():
    assert verdicts(judge(["testMessage"], attempt("testMessage", "timeout"))) == {"testMessage#1": "other failures"}


def test_a_listed_name_does_not_match_a_longer_one():
    assert verdicts(judge(["testMessages"], attempt("testMessages", "failed"))) == {"testMessages#1": "other failures"}


@pytest.mark.parametrize("failure", ["failed", "timeout"])
@pytest.mark.parametrize("other", ["passed", "skipped"])
@pytest.mark.parametrize("order", [1, -1])
def test_no_other_result_of_an_attempt_hides_a_failure(failure, other, order):
    lines = [event("started", "testA"), *[result("testA", failure), result("testA", other)][::order]]
    assert verdicts(judge(["testA"], [*lines, event("finished", "testA")])) == {"testA": "other failures"}


def test_a_failed_teardown_of_the_class_fails_every_variant():
    lines = [event("started", "testA"), result("testA", "passed", "#1"), result("testA", "timeout")]
    assert set(verdicts(judge(["testA"], [*lines, event("finished", "testA")])).values()) == {"other failures"}


def test_only_failures_count_in_an_unfinished_class():
    lines = [*attempt("testA", "passed", "skipped", "failed"), event("started", "testB"), result("testB", "passed")]
    found = judge(["testA", "testB", "testC"], [*lines, event("finished", "testB")[:-9]])
    assert verdicts(found) == {
        **dict.fromkeys(["testA#1", "testA#2", "testB", "testC"], "unfinished"),
        "testA#3": "other failures",
    }
    assert found.remaining_classes == {CLASS: "2 of 3 methods have not finished"}


def test_a_finished_method_without_a_result_has_failed():
    assert verdicts(judge(["testMessage"], attempt("testMessage"))) == {"testMessage": "other failures"}


def test_classes_that_were_not_reached_or_not_loaded_remain():
    unloadable = json.dumps({"event": "unloadable", "class": "kafka.BTest", "note": "NoClassDefFoundError"})
    found = judge(["testA"], [*attempt("testA", "passed"), unloadable], [CLASS, "kafka.ATest", "kafka.BTest"])
    assert found.remaining_classes == {"kafka.ATest": "", "kafka.BTest": "NoClassDefFoundError"}
    assert not found.is_success


def test_a_pass_after_a_failure_is_counted_as_such():
    found = judge(["testA"], attempt("testA", "passed", "timeout") + attempt("testA", "passed", "passed"))
    assert verdicts(found) == {"testA#1": "passed", "testA#2": "passed"}
    assert found.passed_on_rerun == [f"{CLASS}.testA#2"]


def test_a_failure_stands_after_an_interrupted_rerun():
    found = judge(["testA"], [*attempt("testA", "failed"), event("started", "testA"), result("testA", "passed", "#1")])
    assert verdicts(found) == {"testA#1": "other failures"}


def test_every_entry_needs_a_reason():
    with pytest.raises(ValueError, match="reason"):
        Expectations("[[fails]]\ntests = ['FetchTest']")
    lists = Expectations((HERE / "expectations.toml").read_text())
    assert all(re.compile(lists.pattern(kind)) for kind in ("fails", "excluded"))
