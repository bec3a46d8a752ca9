"""Note in pytest's summary if a consumer's session timeout works only because the `test` profile lowers the minimum."""

from __future__ import annotations

from contextlib import ExitStack, suppress
from typing import TYPE_CHECKING, Final
from weakref import WeakSet

import pytest

from blumfeld.testing.faults import broker_events

if TYPE_CHECKING:
    from blumfeld.testing.faults.targets import Broker
    from blumfeld.testing.pytest_support.summary import SummarySection

_TIMEOUT_S: Final = 2.0


class SessionTimeouts:
    """The pytest plugin that asks each broker once, when it stops or after the last test."""

    def __init__(self, notes: SummarySection) -> None:
        self._notes = notes
        self._brokers: WeakSet[Broker] = WeakSet()
        self._cleanup = ExitStack()

    def pytest_sessionstart(self) -> None:
        self._cleanup.enter_context(broker_events.observed_by(self))

    @pytest.hookimpl(trylast=True)
    def pytest_runtest_teardown(self, nextitem: pytest.Item | None) -> None:
        if nextitem is None:  # the broker of `blumfeld_env` stops only after the summary
            for broker in list(self._brokers):
                self.broker_stopping(broker)

    def pytest_unconfigure(self) -> None:
        self._cleanup.close()

    def broker_ready(self, broker: Broker) -> None:
        self._brokers.add(broker)

    def broker_stopping(self, broker: Broker) -> None:
        if broker not in self._brokers or not broker.is_running:
            return
        self._brokers.remove(broker)
        with suppress(Exception):  # the broker may be paused or lack a control port, and mocks can raise anything
            control = broker.control
            control.timeout_s = _TIMEOUT_S
            if (timeout_ms := control.call("requests/session-timeout")["lowest_ms"]) is not None:
                self._note(timeout_ms)

    def _note(self, timeout_ms: int) -> None:
        from blumfeld.checks.audit.findings import KAFKA_MINIMUMS_MS

        minimum_ms = KAFKA_MINIMUMS_MS["session.timeout.ms"]
        if timeout_ms < minimum_ms:
            self._notes.add_once(
                f"A consumer set session.timeout.ms={timeout_ms}, which Apache Kafka rejects by default. Set it to at "
                f"least {minimum_ms} outside of tests. `pytest --kafka-audit` names the test and the consumer.",
                key="session.timeout.ms",
            )
