"""Report injected faults that affected no request, because a test with such a fault may pass without testing anything.

The plugin issues a warning if the fault was injected into the wrong cluster: the test's `kafka` mark selects its own
cluster, but the fault was injected into the `kafka_broker` fixture. All other unused faults are only listed in the
terminal summary, so that they do not fail a suite that runs with `-W error`.
"""

from __future__ import annotations

import sys
import warnings
from typing import TYPE_CHECKING

import pytest

from blumfeld.testing.pytest_support import marks
from blumfeld.testing.pytest_support.summary import SummarySection

if TYPE_CHECKING:
    from blumfeld.testing.faults.request_faults import Fault
    from blumfeld.testing.pytest_support.isolation import SharedClusters


class UnfiredFaults:
    """The pytest plugin that reports injected faults that ended without affecting any request."""

    def __init__(self, config: pytest.Config, isolation: SharedClusters) -> None:
        self._isolation = isolation
        self._summary = SummarySection(config, "blumfeld_unfired_faults", "Kafka faults that never fired")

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
        if module is None:
            return
        unfired: list[Fault] = module.take_unfired()
        for fault in unfired:
            self._summary.add(
                f"{fault.what}: not exercised, because it affected no request. Check its filters, and wait for the "
                "application's request while the fault is active."
            )
        misplaced = [fault.what for fault in unfired if module.is_injected_into(fault, self._isolation.session_broker)]
        if misplaced and marks.cluster_arguments(item) is not None:
            message = (
                f"the fault on kafka_broker never fired ({'; '.join(misplaced)}), because this test's "
                "@pytest.mark.kafka selects a different cluster. Use kafka.cluster.fault(...), which always acts on "
                "the test's cluster"
            )
            warnings.warn_explicit(pytest.PytestWarning(message), None, str(item.path), (item.location[1] or 0) + 1)
