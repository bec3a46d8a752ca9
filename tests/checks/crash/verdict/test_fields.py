"""Tests how a field is compared if some clean records lack it, or omit it as a Protobuf default."""

import pytest

from blumfeld.checks.crash.verdict.content import Content
from blumfeld.checks.crash.verdict.fields import MASK, Effect, Fields
from blumfeld.checks.crash.verdict.ownership import Owner
from tests.checks.crash.verdict.models import NOW_S, ORDERS, effect

INPUTS = [effect("orders", order) for order in ORDERS]
OWNERS = [Owner(order["id"], (index,), ("orders", "value.id")) for index, order in enumerate(ORDERS)]


def result(number):
    omitted = frozenset([] if number else ["value.n"])
    return Content("results", {"value.n": str(number), "value.state": "done"}, "", omitted=omitted)


@pytest.mark.parametrize(
    ("runs", "zero", "seven"),
    [
        pytest.param([[0, 0]], "0", "7", id="a single run"),
        pytest.param([[0, 0], [0, 0]], "0", "7", id="always zero"),
        pytest.param([[0, 50], [0, 50]], "0", "7", id="zero for the same input"),
        pytest.param([[0, 50], [50, 0]], None, None, id="zero for another input"),
        pytest.param([[0, 50], [0, 50], [50, 0]], None, None, id="only the third run differs"),
        pytest.param([[0, NOW_S], [0, NOW_S]], None, MASK, id="a time for the same input"),
        pytest.param([[0, NOW_S], [NOW_S, NOW_S]], None, None, id="a time for more inputs"),
        pytest.param([[NOW_S, 0], [NOW_S, NOW_S]], None, None, id="a time for a later input too"),
        pytest.param([[NOW_S, "null"], [NOW_S, "null"]], None, None, id="a time or a stored null"),
        pytest.param([[0, 1, 2, 3], [3, 2, 1, 0]], None, MASK, id="row numbers"),
    ],
)
def test_what_is_compared_of_an_omitted_zero_and_a_stored_seven(runs, zero, seven):
    effects = [[Effect(result(number), OWNERS[index]) for index, number in enumerate(run)] for run in runs]
    fields = Fields(effects, INPUTS, NOW_S)
    assert fields.compared(result(0)).get("value.n") == zero
    assert fields.compared(result(7)).get("value.n") == seven
    assert fields.compared(result(0))["value.state"] == "done"


@pytest.mark.parametrize("varying_run", [None, 0, 1])
def test_a_new_field_is_compared_only_if_all_clean_runs_have_the_same_paths(varying_run):
    usual = {"state": "done"}
    runs = [[usual, usual | {"note": "slow"} if run == varying_run else usual] for run in range(2)]
    effects = [[Effect(effect("results", value), OWNERS[index]) for index, value in enumerate(run)] for run in runs]
    compared = Fields(effects, INPUTS, NOW_S).compared(effect("results", usual | {"new": 1}))
    assert "value.state" in compared
    assert ("value.new" in compared) == (varying_run is None)
