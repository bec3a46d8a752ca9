"""End a test's faults and clock changes with the test, and report the effects that later tests can still notice.

Invariant: nothing is removed or released before the test has been judged.
"""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable, Generator
from contextlib import suppress
from datetime import timedelta
from typing import Any, Final
from weakref import WeakKeyDictionary

import pytest

from blumfeld.testing.faults import undo
from blumfeld.testing.helpers import notices
from blumfeld.testing.services.verdict import wait_for_recovery

CLOCK_SECTION: Final = "Kafka clock in earlier tests"
MAX_ADVANCES: Final = 5


class FaultCleanup:
    """The pytest plugin that ends faults. Its teardown wrapper must run inside those of the services and the isolation.

    Args:
        shared_clusters: Returns the clusters of the plugin's fixtures that a test can use.
    """

    def __init__(self, shared_clusters: Callable[[pytest.Item], list[object]]) -> None:
        self._shared_clusters = shared_clusters
        self._advances: WeakKeyDictionary[object, list[tuple[float, str]]] = WeakKeyDictionary()
        """The seconds and the test of each cluster's largest clock advances."""

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_teardown(self) -> None:
        """Remove the test's faults before its fixtures are torn down."""
        for change in undo.pending_of_shared_fixtures():
            notices.note_each_test(
                f"the fault or clock change of a wider-scoped fixture ({change.what}) ended after this test, so later "
                "tests run without it. To keep it, let the fixture yield inside its `with` block."
            )
        undo.undo_all()
        wait_for_recovery()

    def pytest_fixture_post_finalizer(self) -> None:
        """Finish a fault whose `with` block has ended with a fixture, before the cluster is cleaned up."""
        wait_for_recovery()

    @pytest.hookimpl(specname="pytest_runtest_teardown", hookwrapper=True)
    def pytest_runtest_teardown_around(self, item: pytest.Item) -> Generator[None, Any, None]:
        """Finish the faults that other finalizers have ended, and remember the test's clock advances."""
        yield
        with suppress(Exception):  # a fault is left only after a failed teardown, whose error must be reported
            undo.undo_all()
        wait_for_recovery()
        clock = sys.modules.get("blumfeld.testing.faults.clock")
        while clock and clock.advances_s:
            cluster, seconds = clock.advances_s.popitem()
            advances = [*self._advances.get(cluster, ()), (seconds, item.nodeid)]
            self._advances[cluster] = sorted(advances, reverse=True)[:MAX_ADVANCES]

    @pytest.hookimpl(specname="pytest_runtest_teardown", trylast=True)
    def pytest_runtest_teardown_last(self) -> None:
        """Remove the faults that the teardown itself has injected."""
        undo.undo_all()

    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtest_makereport(self, item: pytest.Item, call: pytest.CallInfo[None]) -> Generator[None, Any, None]:
        """Name the earlier clock advances on a failed test's clusters."""
        outcome = yield
        if not self._advances or call.when == "teardown" or outcome.excinfo or not outcome.get_result().failed:
            return
        fixtures = getattr(item, "funcargs", None) or {}
        used = [*self._shared_clusters(item), *fixtures.values()]
        states = [inspect.getattr_static(each, "_kit_state", None) for each in used]  # a fixture can be any object
        lines = [
            f"{test} advanced the brokers' clock by {timedelta(seconds=seconds)}"
            for cluster, advances in self._advances.items()
            if any(cluster is each for each in states)
            for seconds, test in advances
        ]
        if lines:
            lines.append(
                "Records, committed offsets and transactions that expired then can still be missing. Test retention "
                "and other expiry on a cluster of the kafka_cluster fixture."
            )
            outcome.get_result().sections.append((CLOCK_SECTION, "\n".join(lines)))
