"""The lag history of all consumer groups over the last hour, and the chart of that history.

Each group keeps at most `MAX_POINTS` samples, `STEP_S` seconds apart. Each measurement overwrites the newest sample
until that sample is `STEP_S` seconds newer than the previous one. A deleted group's history is dropped. Samples are
taken only while a page is open, so a chart can have gaps. This module does no I/O.
"""

from __future__ import annotations

from array import array
from collections import deque
from collections.abc import Mapping, Sequence
from itertools import count, pairwise
from typing import Final, NamedTuple, TypeAlias

from blumfeld.console.texts import duration

STEP_S: Final = 15.0
MAX_POINTS: Final = 240
GROWTH_POINTS: Final = 5
"""The number of samples from which lag growth is computed. They span about one minute."""
MAX_GAP_S: Final = 90.0
"""The largest interval between two samples that the chart connects with a line."""
_UNKNOWN: Final = -1
WIDTH: Final = 600
HEIGHT: Final = 60
"""The chart's size in SVG units. Pages stretch it to fit."""
_TICK_STEPS_S: Final = (1, 2, 5, 10, 15, 60, 120, 300, 600, 900, 3600, 7200, 21_600, 86_400)
"""The possible intervals between the labels of the chart's time axis, in seconds.

The first four multiples of each interval are whole numbers of seconds, minutes or hours.
"""

Points: TypeAlias = Sequence[tuple[float, int]]
"""A series of (time in seconds, lag) samples."""


class Curve(NamedTuple):
    """The chart of a group's lag over time."""

    path: str
    """The SVG path data."""
    top: int
    """The largest lag in the chart."""
    span_s: float
    """The time between the first and the last sample."""

    @property
    def lag_ticks(self) -> list[tuple[float, int]]:
        """The labels of the chart's vertical axis, as (distance from the top in percent, lag) pairs."""
        labels = _axis(self.top)
        return [(100 - lag / labels[-1] * 100, lag) for lag in labels]

    @property
    def time_ticks(self) -> list[tuple[float, str]]:
        """The labels of the chart's time axis, as (distance from the left in percent, text) pairs."""
        step_s = next((step_s for step_s in _TICK_STEPS_S if self.span_s <= step_s * 4), self.span_s // 3)
        ages_s = range(0, int(self.span_s) + 1, int(step_s))
        return [
            (100 - age_s / max(self.span_s, 1) * 100, f"-{duration(age_s)}" if age_s else "now") for age_s in ages_s
        ]


class LagHistory:
    """The recent lag samples of every group."""

    def __init__(self) -> None:
        self._times: deque[float] = deque(maxlen=MAX_POINTS)
        self._lags: dict[str, array[int]] = {}
        """The lag samples of each group. Every group's last sample was taken at the most recent sampling time."""

    def add(self, now_s: float, lags: Mapping[str, int | None]) -> None:
        """Record the current lag of each group, and drop the groups that are not in `lags`."""
        is_next = len(self._times) < 2 or self._times[-1] - self._times[-2] >= STEP_S
        if not is_next:
            self._times.pop()
        self._times.append(now_s)
        updated = {}
        for group, lag in lags.items():
            points = updated[group] = self._lags.get(group) or array("q")
            if points and not is_next:
                points.pop()
            points.append(_UNKNOWN if lag is None else lag)
            if len(points) > MAX_POINTS:
                del points[0]
        self._lags = updated

    def samples(self, group: str) -> Points:
        """Return the known lag samples of a group, oldest first."""
        lags = self._lags.get(group, ())
        times = list(self._times)[len(self._times) - len(lags) :]
        return [(time, lag) for time, lag in zip(times, lags, strict=True) if lag != _UNKNOWN]

    def growth(self, group: str) -> float | None:
        """Return a group's recent lag growth in records per second, or None if that is unknown."""
        lags = self._lags.get(group)
        if lags is None or len(lags) < 2:
            return None
        first = -min(GROWTH_POINTS, len(lags))
        if _UNKNOWN in (lags[first], lags[-1]):
            return None
        return (lags[-1] - lags[first]) / max(self._times[-1] - self._times[first], 1e-9)


def _axis(top: int) -> range:
    """Return at most five round labels, from 0 to at least `top`."""
    step = next(unit * 10**power for power in count() for unit in (1, 2, 5) if unit * 10**power * 4 >= top)
    return range(0, max(top, 1) + step, step)


def curve(points: Points) -> Curve | None:
    """Build the chart for a series of lag samples, or return None if there are fewer than two."""
    if len(points) < 2:
        return None
    first, last = points[0][0], points[-1][0]
    span, top = max(last - first, 1e-9), max(lag for _, lag in points)
    ceiling = _axis(top)[-1]

    def coordinates(point: tuple[float, int]) -> str:
        return f"{(point[0] - first) / span * WIDTH:.1f} {HEIGHT - point[1] / ceiling * HEIGHT:.1f}"

    parts = [f"M{coordinates(points[0])}"]
    parts += [
        f"{'M' if after[0] - before[0] > MAX_GAP_S else 'L'}{coordinates(after)}" for before, after in pairwise(points)
    ]
    return Curve("".join(parts), top, last - first)
