"""Tests that each log statement is rate limited and reports how many lines were suppressed."""

from __future__ import annotations

import io
import logging
from collections.abc import Iterator

import pytest

from blumfeld.env.clock import ManualClock
from blumfeld.launch.log_limit import BURST, INTERVAL_S, LogLimit


class Scene:
    """A logger with a rate-limited handler and a manual clock."""

    def __init__(self) -> None:
        self.clock = ManualClock()
        self.stream = io.StringIO()
        self.handler = logging.StreamHandler(self.stream)
        self.handler.addFilter(LogLimit(self.clock.monotonic))
        self.logger = logging.getLogger("tests.limited")
        self.logger.addHandler(self.handler)

    @property
    def lines(self) -> list[str]:
        return self.stream.getvalue().splitlines()

    def complain(self, times: int) -> None:
        for number in range(times):
            self.logger.warning("number %d", number)

    def fail(self, times: int) -> None:
        for _ in range(times):
            try:
                raise ValueError("for the traceback")
            except ValueError:
                self.logger.exception("failed")


@pytest.fixture
def scene() -> Iterator[Scene]:
    scene = Scene()
    yield scene
    scene.logger.removeHandler(scene.handler)


def test_lines_beyond_the_burst_are_suppressed(scene: Scene) -> None:
    scene.complain(BURST)
    assert len(scene.lines) == BURST
    scene.complain(1)
    assert len(scene.lines) == BURST


def test_limit_is_per_statement_and_applies_to_tracebacks(scene: Scene) -> None:
    scene.complain(BURST + 1)
    scene.fail(BURST + 100)
    assert scene.stream.getvalue().count("Traceback") == BURST


def test_logging_resumes_after_the_interval_with_a_suppressed_count(scene: Scene) -> None:
    scene.complain(BURST + 7)
    scene.clock.advance(INTERVAL_S)
    scene.complain(2)
    assert scene.lines[BURST:] == ["number 0 (7 more like this in the last 10 s)", "number 1"]
    scene.clock.advance(INTERVAL_S)
    scene.complain(1)
    assert scene.lines[-1] == "number 0"
