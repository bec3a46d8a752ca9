"""Tests for predicting whether a connection's next request is fast."""

from __future__ import annotations

import pytest

from blumfeld.broker.network.request_cost import QUICK_S, SHORT_BYTES, SLOW_REQUESTS_THRESHOLD, RequestCostPredictor
from blumfeld.protocol.keys import ApiKey

LITTLE, MUCH = QUICK_S / 2, QUICK_S * 2
SHORT, LONG = SHORT_BYTES, SHORT_BYTES + 1


@pytest.mark.parametrize(
    ("turns", "size", "is_quick"),
    [
        ([], SHORT, True),
        ([], LONG, False),
        ([LITTLE], LONG, True),
        ([MUCH], SHORT, False),
        ([LITTLE, *[MUCH] * (SLOW_REQUESTS_THRESHOLD - 1)], SHORT, True),
        ([LITTLE, *[MUCH] * SLOW_REQUESTS_THRESHOLD], SHORT, False),
        ([LITTLE, MUCH] * SLOW_REQUESTS_THRESHOLD, SHORT, True),
        ([*[MUCH] * SLOW_REQUESTS_THRESHOLD, LITTLE], LONG, True),
    ],
)
def test_one_fast_request_predicts_fast_until_several_slow_ones_follow(
    turns: list[float], size: int, is_quick: bool
) -> None:
    habits = RequestCostPredictor()
    for time_s in turns:
        habits.record(ApiKey.FETCH, time_s)
    assert habits.is_quick(ApiKey.FETCH, size) == is_quick
    assert habits.is_quick(ApiKey.HEARTBEAT, SHORT)


def test_a_slow_first_produce_request_does_not_mark_the_producer_as_slow() -> None:
    habits = RequestCostPredictor()
    for _ in range(SLOW_REQUESTS_THRESHOLD):
        assert habits.is_quick(ApiKey.PRODUCE, 0)
        habits.record(ApiKey.PRODUCE, MUCH)
    assert not habits.is_quick(ApiKey.PRODUCE, 0)
