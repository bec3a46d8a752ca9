"""Add a section to pytest's terminal summary.

Its lines travel in an attribute of the test reports, which pytest-xdist passes from a worker to the main process.
"""

from __future__ import annotations

from collections.abc import Generator
from typing import Any, Final

import pytest

MAX_LINES_PER_TEST: Final = 20
"""The limit of `add_for_each_test`, because a loop can repeat one mistake with many topics or records."""


class SummarySection:
    """The pytest plugin for one section, which is shown only if it has lines."""

    def __init__(self, config: pytest.Config, attribute: str, title: str) -> None:
        self._attribute = attribute
        self._title = title
        self._unreported: list[tuple[str | None, str, bool]] = []
        """The lines that no report has carried yet, each with its key and whether it is about the current test."""
        self._reported: list[tuple[str | None, str]] = []
        self._keys: set[str] = set()
        self._lines_of_test: set[str] | None = None
        """The lines that `add_for_each_test` has added during the current test, or None between tests."""
        config.pluginmanager.register(self, attribute)

    def add(self, text: str) -> None:
        """Add a line about the current test."""
        self._unreported.append((None, text, True))

    def add_once(self, text: str, key: str | None = None) -> None:
        """Add a line about the whole run, unless any process has added one with this key, which defaults to `text`."""
        self._add_first(key or text, text, names_test=False)

    def add_for_first_test(self, text: str, key: str) -> None:
        """Add a line about the current test, unless any process has added one with this key."""
        self._add_first(key, text, names_test=True)

    def add_for_each_test(self, text: str) -> None:
        """Add a line about the current test, unless it has that line. Outside a test, the line is about the run."""
        if (lines := self._lines_of_test) is None:
            self.add_once(text)
        elif text not in lines and len(lines) < MAX_LINES_PER_TEST:
            lines.add(text)
            self.add(text)

    def withdraw(self, key: str) -> None:
        """Omit the line with this key, no matter when and in which process it is added."""
        self._unreported.append((key, "", False))

    def _add_first(self, key: str, text: str, *, names_test: bool) -> None:
        if key not in self._keys:
            self._keys.add(key)
            self._unreported.append((key, text, names_test))

    @property
    def lines(self) -> list[str]:
        """The section's lines so far."""
        unique: dict[str | int, str] = {}
        for position, (key, text) in enumerate(self._reported + [line[:2] for line in self._unreported]):
            if (key or position) not in unique or not text:
                unique[key or position] = text
        return list(filter(None, unique.values()))

    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtest_protocol(self) -> Generator[None, Any, None]:
        self._lines_of_test = set()
        yield
        self._lines_of_test = None

    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtest_makereport(self, item: pytest.Item) -> Generator[None, Any, None]:
        outcome = yield
        if self._unreported and outcome.excinfo is None:
            lines = [
                (key, f"{item.nodeid}: {text}" if names_test else text) for key, text, names_test in self._unreported
            ]
            self._unreported = []
            setattr(outcome.get_result(), self._attribute, lines)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._reported += getattr(report, self._attribute, ())

    def pytest_terminal_summary(self, terminalreporter: Any) -> None:
        if lines := self.lines:
            terminalreporter.section(self._title, yellow=True)
            for line in lines:
                terminalreporter.line(line)
