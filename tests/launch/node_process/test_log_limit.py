"""Tests that each log statement is rate limited and reports how many lines were suppressed."""

from __future__ import annotations

import io
import logging
from collections.abc import Iterator

import pytest

from blumfeld.env.clock import ManualClock
from blumfeld.launch.node_process.log_limit import BURST, INTERVAL_S, LogRateLimiter


class LimitedLogger:
    """A logger with a rate-limited handler and a manual clock."""

    def __init__(self) -> None:
        self.clock = ManualClock()
        self.stream = io.StringIO()
        self.handler = logging.StreamHandler(self.stream)
        self.handler.addFilter(LogRateLimiter(self.clock.monotonic))
        self.logger = logging.getLogger("tests.limited")
        self.logger.addHandler(self.handler)

    @property
    def lines(self) -> list[str]:
        return self.stream.getvalue().splitlines()

    def warn(self, times: int) -> None:
        for number in range(times):
            self.logger.warning("number %d", number)

    def fail(self, times: int) -> None:
        for _ in range(times):
            try:
                raise ValueError("for the traceback")
            except ValueError:
                self.logger.exception("failed")


@pytest.fixture
def scene() -> Iterator[LimitedLogger]:
    scene = LimitedLogger()
    yield scene
    scene.logger.removeHandler(scene.handler)


def test_lines_beyond_the_burst_are_suppressed(scene: LimitedLogger) -> None:
    scene.warn(BURST)
    assert len(scene.lines) == BURST
    scene.warn(1)
    assert len(scene.lines) == BURST


@pytest.mark.slow
def test_limit_is_per_statement_and_applies_to_tracebacks(scene: LimitedLogger) -> None:
    scene.warn(BURST + 1)
    scene.fail(BURST + 100)
    assert scene.stream.getvalue().count("Traceback") == BURST


def test_logging_resumes_after_the_interval_with_a_suppressed_count(scene: LimitedLogger) -> None:
    scene.warn(BURST + 7)
    scene.clock.advance(INTERVAL_S)
    scene.warn(2)
    assert scene.lines[BURST:] == ["number 0 (7 more like this in the last 10 s)", "number 1"]
    scene.clock.advance(INTERVAL_S)
    scene.warn(1)
    assert scene.lines[-1] == "number 0"
