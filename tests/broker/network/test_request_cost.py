"""Tests for predicting whether a connection's next request is fast."""

from __future__ import annotations

import pytest

from blumfeld.broker.network.request_cost import PATIENCE, QUICK_S, SHORT_BYTES, Habits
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
        ([LITTLE, *[MUCH] * (PATIENCE - 1)], SHORT, True),
        ([LITTLE, *[MUCH] * PATIENCE], SHORT, False),
        ([LITTLE, MUCH] * PATIENCE, SHORT, True),
        ([*[MUCH] * PATIENCE, LITTLE], LONG, True),
    ],
)
def test_one_fast_request_predicts_fast_until_several_slow_ones_follow(
    turns: list[float], size: int, is_quick: bool
) -> None:
    habits = Habits()
    for time_s in turns:
        habits.took(ApiKey.FETCH, time_s)
    assert habits.is_quick(ApiKey.FETCH, size) == is_quick
    assert habits.is_quick(ApiKey.HEARTBEAT, SHORT)


def test_a_slow_first_produce_request_does_not_mark_the_producer_as_slow() -> None:
    habits = Habits()
    for _ in range(PATIENCE):
        assert habits.is_quick(ApiKey.PRODUCE, 0)
        habits.took(ApiKey.PRODUCE, MUCH)
    assert not habits.is_quick(ApiKey.PRODUCE, 0)
