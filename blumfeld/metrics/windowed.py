"""Counter growth and request latency percentiles over a recent window, independent of the scrape interval."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from blumfeld.broker.middleware.request_metrics import PHASES

if TYPE_CHECKING:
    from blumfeld.broker.middleware.request_metrics import LatencySample

QUANTILES: Final = ("0.50", "0.75", "0.95", "0.98", "0.99", "0.999")
"""The quantile labels that the JMX exporter gives to Apache Kafka's percentiles."""
_PER_MILLE: Final = (500, 750, 950, 980, 990, 999)
NO_SAMPLES: Final = [[0.0] * len(QUANTILES)] * (len(PHASES) + 1)
WINDOW_S: Final = 300.0


class CounterWindow:
    """A sliding window that measures how much a set of counters has grown recently.

    It keeps two samples of the counters, taken at least `apart_s` seconds apart.
    """

    __slots__ = ("_apart_s", "_newer", "_older")

    def __init__(self, apart_s: float, now: float, values: Sequence[float]) -> None:
        self._apart_s = apart_s
        self._older = self._newer = (now, values)

    def growth(self, now: float, values: Sequence[float]) -> tuple[float, list[float]]:
        """Return the window's length in seconds and the increase of each counter during the window.

        `values` are the current counter values. They are stored as a new sample if `apart_s` seconds have passed since
        the previous sample.
        """
        since, before = self._older
        if now - self._newer[0] >= self._apart_s:
            self._older, self._newer = self._newer, (now, values)
        return now - since, [value - old for value, old in zip(values, before, strict=True)]


def quantiles_ms(timed: Sequence[LatencySample], now: float) -> list[list[float]]:
    """Return the request latency quantiles in milliseconds.

    The result has one row for each phase in `PHASES` and a last row for the total time. Each row has one value for each
    quantile in `QUANTILES`. Only requests from the last `WINDOW_S` seconds count. If there are none, all stored
    requests are used.
    """
    recent = [times[1:] for times in timed if now - times[0] <= WINDOW_S] or [times[1:] for times in timed]
    if not recent:
        return NO_SAMPLES
    ranks = [-(-number * len(recent) // 1000) - 1 for number in _PER_MILLE]
    found = []
    for seconds in (*zip(*recent, strict=True), map(sum, recent)):
        ordered = sorted(seconds)
        found.append([round(ordered[rank] * 1000, 3) for rank in ranks])
    return found
