"""Tests that shrinking finds the necessary faults in a bounded number of reruns, and claims nothing unproven."""

from __future__ import annotations

import pytest

from blumfeld.checks.chaos.chaos_shrink import MAX_RERUNS, Inconclusive, Outcome, shrink


def faults(count):
    return [
        {
            "kind": "lost-response",
            "api": "PRODUCE",
            "resource": f"t{number}",
            "resource_number": number,
            "occurrence": 1,
        }
        for number in range(1, count + 1)
    ]


def needing(*resources, fires=lambda resource: True):
    def rerun(selectors):
        rerun.count += 1
        fired = [selector for selector in selectors if fires(selector.resource)]
        return Outcome({selector.resource for selector in fired} >= set(resources), frozenset(map(str, fired)))

    rerun.count = 0
    return rerun


@pytest.mark.parametrize(("count", "needed"), [(1, ["t1"]), (300, ["t1"]), (300, ["t211"]), (8, ["t2", "t7"])])
def test_only_the_necessary_faults_remain(count, needed):
    result = shrink(faults(count), needing(*needed))
    assert [selector.resource for selector in result.selectors] == needed
    assert "may be enough" not in result.summary


@pytest.mark.parametrize("resource", ["@2", "*"])
def test_generated_names_are_replaced(resource):
    result = shrink(faults(3), needing(resource, fires=lambda name: name[0] == resource[0]))
    assert [selector.resource for selector in result.selectors] == [resource]


def test_the_reruns_are_bounded():
    rerun = needing(*(f"t{number}" for number in range(1, 60, 2)))
    result = shrink(faults(60), rerun)
    assert rerun.count == MAX_RERUNS
    assert "Fewer may be enough" in result.summary


def test_a_flaky_failure_is_not_blamed_on_faults_that_did_not_fire():
    outcomes = iter(
        [
            Outcome(False, frozenset()),
            Outcome(True, frozenset({"lost-response:PRODUCE:t1:1", "lost-response:PRODUCE:t2:1"})),
        ]
    )
    result = shrink(faults(2), lambda selectors: next(outcomes, Outcome(True, frozenset())))
    assert result.selectors == ()
    assert "also occurs without faults" in result.summary


def hanging(selectors):
    raise Inconclusive("a rerun hung")


@pytest.mark.parametrize(
    ("rerun", "message"),
    [(needing(), "also occurs without faults"), (needing("absent"), "depends on timing"), (hanging, "a rerun hung")],
)
def test_an_unproven_failure_gets_no_replay_command(rerun, message):
    text = shrink(faults(3), rerun).describe("COMMAND")
    assert message in text
    assert "COMMAND" not in text
