"""Report injected faults that affected no request, because a test with such a fault may pass without testing anything.

The plugin issues a warning if the fault was injected into the wrong cluster: the test's `kafka` mark selects its own
cluster, but the fault was injected into the `kafka_broker` fixture. All other unused faults are only listed in the
terminal summary, so that they do not fail a suite that runs with `-W error`.
"""

from __future__ import annotations

import sys
import warnings
from collections.abc import Generator
from typing import TYPE_CHECKING, Any, Final

import pytest

from blumfeld.testing.pytest_support import marks

if TYPE_CHECKING:
    from blumfeld.testing.faults.request_faults import Fault
    from blumfeld.testing.pytest_support.isolation import Isolation

_REPORT_ATTRIBUTE: Final = "blumfeld_unfired_faults"
"""The name of the test report attribute that lists the faults that never fired.

pytest-xdist passes the attribute from a worker to the main process.
"""


class UnfiredFaults:
    """The pytest plugin that reports injected faults that ended without affecting any request."""

    def __init__(self, isolation: Isolation) -> None:
        self._isolation = isolation
        self._unreported: list[str] = []
        self._summary: list[str] = []

    @pytest.hookimpl(trylast=True)
    def pytest_runtest_call(self, item: pytest.Item) -> None:
        """Check for injected faults that affected no request, after the body of a test has passed."""
        __tracebackhide__ = True
        self._check(item)

    @pytest.hookimpl(trylast=True)
    def pytest_runtest_teardown(self, item: pytest.Item) -> None:
        """Check for injected faults that affected no request, after a test's teardown.

        This covers the faults of a failed test and those of the fixtures that were just torn down.
        """
        __tracebackhide__ = True
        self._check(item)

    def _check(self, item: pytest.Item) -> None:
        __tracebackhide__ = True
        module = sys.modules.get("blumfeld.testing.faults.request_faults")
        unfired: list[Fault] = [] if module is None else module.take_unfired()
        self._unreported += [f"{item.nodeid}: {fault.what}" for fault in unfired]
        misplaced = [fault.what for fault in unfired if self._isolation.is_session_broker(fault._cluster)]
        if misplaced and marks.cluster_arguments(item) is not None:
            message = (
                f"the fault on kafka_broker never fired ({'; '.join(misplaced)}), because this test's "
                "@pytest.mark.kafka selects a different cluster. Use kafka.cluster.fault(...), which always acts on "
                "the test's cluster"
            )
            warnings.warn_explicit(pytest.PytestWarning(message), None, str(item.path), (item.location[1] or 0) + 1)

    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtest_makereport(self) -> Generator[None, Any, None]:
        """Attach descriptions of the injected faults that affected no request to the test's report.

        Each fault is attached to only one report.
        """
        outcome = yield
        if self._unreported and outcome.excinfo is None:
            setattr(outcome.get_result(), _REPORT_ATTRIBUTE, self._unreported)
            self._unreported = []

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Collect the injected faults that affected no request from a test report, for the terminal summary."""
        self._summary += getattr(report, _REPORT_ATTRIBUTE, ())

    def pytest_terminal_summary(self, terminalreporter: Any) -> None:
        """List the injected faults that affected no request."""
        if self._summary:
            terminalreporter.section("Kafka faults that never fired", yellow=True)
            for line in self._summary:
                terminalreporter.line(line)
