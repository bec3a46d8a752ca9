"""Print a notice if pytest runs under `blumfeld run` but the fixtures start new brokers instead of using its cluster.

The fixtures never use $KAFKA_BOOTSTRAP_SERVERS, because it may point at production. The notice is not a warning, so
that suites with `-W error` keep passing.
"""

from __future__ import annotations

import os
from collections.abc import Generator
from typing import Any, Final

import pytest

from blumfeld.testing.pytest_support import options

_READY_FILE_VARIABLE: Final = "BLUMFELD_READY_FILE"


def configure(config: pytest.Config, *, is_external: bool) -> None:
    """Enable the notice that the fixtures start their own brokers and do not use the cluster of `blumfeld run`.

    Do nothing if pytest does not run under `blumfeld run`, or if the fixtures use an external cluster.
    """
    servers = os.environ.get("KAFKA_BOOTSTRAP_SERVERS")
    if servers and os.environ.get(_READY_FILE_VARIABLE) and not is_external:
        config.pluginmanager.register(_RunNotice(servers), "blumfeld-run-notice")


class _RunNotice:
    def __init__(self, servers: str) -> None:
        self._servers = servers
        self._has_own_broker = False

    @pytest.hookimpl(tryfirst=True)
    def pytest_fixture_setup(self, fixturedef: Any) -> None:
        is_own = fixturedef.func.__module__ == "blumfeld.testing.plugin"
        if is_own and fixturedef.argname.startswith("blumfeld") and fixturedef.argname != "blumfeld_group":
            self._has_own_broker = True

    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtest_makereport(self) -> Generator[None, Any, None]:
        outcome = yield
        if outcome.excinfo is None:  # pytest-xdist sends extra attributes to the main process
            outcome.get_result().kafka_has_own_broker = self._has_own_broker

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._has_own_broker |= getattr(report, "kafka_has_own_broker", False)

    def pytest_terminal_summary(self, terminalreporter: Any) -> None:
        if self._has_own_broker:
            option = options.respell(terminalreporter.config, "--kafka")
            terminalreporter.write_line(
                f"Note: the `kafka` fixtures and $KAFKA_BOOTSTRAP_SERVERS ({self._servers}) name different brokers, "
                "because the fixtures ignore that variable and start their own brokers.\n"
                "Pass `kafka.bootstrap_servers` to the code under test, or use one cluster for both: "
                f"blumfeld run -- sh -c 'pytest {option}=$KAFKA_BOOTSTRAP_SERVERS'",
                yellow=True,
            )
