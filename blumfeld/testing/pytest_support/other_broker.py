"""Note in pytest's summary if a negative assertion passes although the service has probably used another broker."""

from __future__ import annotations

from collections.abc import Generator
from contextlib import ExitStack, suppress
from typing import TYPE_CHECKING, Any, Final

import pytest

from blumfeld.testing.faults import broker_events
from blumfeld.testing.helpers import notices
from blumfeld.testing.pytest_support.shared_broker import ENV, SHARED_BROKER

if TYPE_CHECKING:
    from blumfeld.testing.connection import Connection
    from blumfeld.testing.faults.targets import Broker
    from blumfeld.testing.pytest_support.isolation import SharedClusters
    from blumfeld.testing.pytest_support.summary import SummarySection

_TIMEOUT_S: Final = 2.0
_NO_CLIENTS: Final = "no clients"


class OtherBroker:
    """The pytest plugin that checks the variables of `blumfeld_env`, and whether any application has connected.

    Only the end of the run shows that no application has connected. The note is therefore added at the assertion, and
    withdrawn if any shared broker, in any pytest-xdist worker, turns out to have had one.
    """

    def __init__(self, config: pytest.Config, isolation: SharedClusters, notes: SummarySection) -> None:
        self._shared = config.stash[SHARED_BROKER]
        self._isolation = isolation
        self._notes = notes
        self._brokers: set[Broker] = set()
        self._cleanup = ExitStack()

    def pytest_sessionstart(self) -> None:
        self._cleanup.enter_context(broker_events.observed_by(self))
        notices.absence_observers.append(self._on_absence)
        self._cleanup.callback(notices.absence_observers.remove, self._on_absence)

    def pytest_unconfigure(self) -> None:
        self._cleanup.close()

    def _on_absence(self, connection: Connection) -> None:
        cluster, early = connection.cluster, self._shared.running
        if cluster is None or (early is not None and cluster is early.isolation_steps.state):
            for name in self._shared.find_redirected_variables():
                self._notes.add_for_first_test(
                    f"a negative assertion passed while {name} did not have the address from {ENV}, so the service "
                    "probably used another broker. Remove the assignment, or make it a default, as "
                    "os.environ.setdefault() and load_dotenv(override=False) do.",
                    f"replaced {name}",
                )
                return
        # A test that reads back everything that it has produced involves no service.
        is_self_contained = connection.written_topics and connection.written_topics <= connection.read_topics
        if cluster and cluster in self._isolation.states and cluster.logs_requests and not is_self_contained:
            self._notes.add_for_first_test(
                "a negative assertion passed, but no client other than the fixtures connected in this run, so the "
                "service probably used another broker and was not exercised. Give it kafka.bootstrap_servers, or check "
                f"the names in {ENV}. pytest applies that option only from the configuration file that it shows in its "
                "header, so run a subproject's tests from its own directory.",
                _NO_CLIENTS,
            )

    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtest_teardown(self, nextitem: pytest.Item | None) -> Generator[None, Any, None]:
        self._brokers.update(broker for state in self._isolation.states for broker in state.brokers.values())
        yield
        if nextitem is None:  # the broker of `blumfeld_env` stops only after the summary
            for broker in list(self._brokers):
                self.broker_stopping(broker)

    def broker_ready(self, broker: Broker) -> None:
        """Do nothing, because a broker matters only once it is shared."""

    def broker_stopping(self, broker: Broker) -> None:
        is_shared = broker in self._brokers or any(broker in each.brokers.values() for each in self._isolation.states)
        if not is_shared or not broker.is_running:
            return
        self._brokers.discard(broker)
        with suppress(Exception):  # a test's mocks can raise anything
            from blumfeld.control.client_activity import has_had_clients

            control = broker.control
            control.timeout_s = _TIMEOUT_S
            if has_had_clients([control]) is False:
                return
        self._notes.withdraw(_NO_CLIENTS)
