"""Which requests a sweep tries. Each request is given as its size."""

from itertools import chain, product, repeat

import pytest

from blumfeld.checks.crash.dependencies.coverage import MAX_NUMBER, Coverage

TRANSACTION = (10, 100, 200, 20)
PING = 5


def sweep(inputs):
    """Return the final coverage, and the requests that met the fault."""
    coverage = Coverage()
    for sizes in inputs:
        if (number := coverage.next_number) is None:
            break
        is_hit = number <= len(sizes)
        coverage = coverage.after_fault(number, sizes[number - 1], 0.0) if is_hit else coverage.after_input(sizes)
    return coverage, tuple(size for _, size in coverage.tried)


def test_each_request_is_tried_once():
    coverage, tried = sweep(repeat(TRANSACTION))
    assert (tried, coverage.is_complete) == (TRANSACTION, True)


def test_no_request_is_skipped_if_pings_shift_some_inputs():
    for pings in product(range(3), repeat=len(TRANSACTION)):
        coverage, tried = sweep(chain(((PING,) * count + TRANSACTION for count in pings), repeat(TRANSACTION)))
        assert {*tried} >= {*TRANSACTION}, pings
        assert coverage.is_complete


def test_inputs_without_requests_and_single_short_ones_do_not_end_the_sweep():
    assert sweep([TRANSACTION, (), (), TRANSACTION[:1]] * 5)[1] == TRANSACTION


def test_a_sweep_does_not_end_while_the_latest_input_has_untried_requests():
    short = Coverage().after_fault(1, 10, 0.0).after_fault(2, 100, 0.0).after_input((10, 50)).after_input((10, 50))
    assert short.next_number == 2
    assert short.after_input((10, 50, 200)).after_fault(2, 50, 0.0).next_number == 3


@pytest.mark.parametrize("inputs", [[], [()] * 5, [TRANSACTION] * 3])
def test_a_sweep_whose_inputs_run_out_is_not_complete(inputs):
    assert not sweep(inputs)[0].is_complete


def test_a_sweep_ends_at_its_limit():
    coverage, tried = sweep(repeat((10,) * (MAX_NUMBER + 1)))
    assert (len(tried), coverage.is_complete) == (MAX_NUMBER, False)
    assert "to check the rest, use inputs that need fewer requests" in coverage.describe_rest("DB")


def test_an_incomplete_sweep_says_how_far_it_came_and_how_to_check_the_rest():
    coverage = Coverage().after_input(TRANSACTION).after_fault(1, 10, 0.0).after_fault(2, 100, 0.0)
    assert coverage.describe_rest("DB").startswith(
        "only the first 2 of about 4 requests of an input to DB met the fault; to check the rest, add inputs"
    )
