"""Tests for rates and quantiles over a recent time window."""

from __future__ import annotations

from blumfeld.broker.middleware.request_metrics import PHASES
from blumfeld.metrics.windowed import NO_SAMPLES, QUANTILES, WINDOW_S, CounterWindow, quantiles_ms


def test_growth_is_measured_from_the_older_of_two_samples() -> None:
    lately = CounterWindow(30.0, 0.0, (0,))
    assert lately.growth(10.0, (5,)) == (10.0, [5])
    assert lately.growth(40.0, (8,)) == (40.0, [8])
    assert lately.growth(50.0, (9,)) == (50.0, [9])
    assert lately.growth(70.0, (20,)) == (70.0, [20])
    assert lately.growth(71.0, (21,)) == (31.0, [13])


def test_quantiles_cover_only_recent_requests() -> None:
    old = [(0.0, 9.0, 9.0, 9.0, 9.0, 9.0)] * 10
    new = [(WINDOW_S, 0.0, ms / 1000, 0.0, 0.0, 0.001) for ms in range(1000, 0, -1)]
    found = dict(zip((*PHASES, "total"), quantiles_ms(old + new, WINDOW_S + 1), strict=True))
    assert found["local"] == [500, 750, 950, 980, 990, 999]
    assert found["total"] == [501, 751, 951, 981, 991, 1000]
    assert found["remote"] == [0.0] * len(QUANTILES)
    assert quantiles_ms(old, WINDOW_S + 1)[0] == [9000.0] * len(QUANTILES), (
        "old samples are used if there are no recent ones"
    )
    assert quantiles_ms((), 0.0) == NO_SAMPLES
