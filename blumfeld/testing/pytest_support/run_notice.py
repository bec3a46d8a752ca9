"""Note in pytest's summary if the fixtures use another cluster than `blumfeld run`, or one that they cannot isolate.

The fixtures never use $KAFKA_BOOTSTRAP_SERVERS, because it may point at production. The notes are not warnings, so
that suites with `-W error` keep passing.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Any, Final

import pytest

from blumfeld.testing.isolation import RECORDS, RESET
from blumfeld.testing.pytest_support import marks, options
from blumfeld.testing.pytest_support.shared_broker import BUILTIN, SHARED_BROKER

if TYPE_CHECKING:
    from blumfeld.testing.pytest_support.summary import SummarySection

_READY_FILE_VARIABLE: Final = "BLUMFELD_READY_FILE"
_SKIP_REASON: Final = "cannot use the external cluster"
_SERVERS_VARIABLE: Final = "KAFKA_BOOTSTRAP_SERVERS"


def configure(config: pytest.Config, notes: SummarySection) -> None:
    """Enable the note that applies to this run, if there is one."""
    servers = os.environ.get(_SERVERS_VARIABLE)
    if config.option.blumfeld != BUILTIN and marks.default_isolation(config) == RECORDS:
        text = (
            "No records are deleted, because --kafka names an external cluster. The `kafka` fixture hides those of "
            "earlier tests, but other clients can still read them."
        )
    elif config.option.blumfeld != BUILTIN:
        ignored = f", even with kafka_isolation = {RESET}" if marks.default_isolation(config) == RESET else ""
        text = (
            f"The tests are not isolated, because --kafka names an external cluster, which is never reset{ignored}. "
            "A record of an earlier test can satisfy an assertion. Take unique names from kafka_topic and "
            "kafka_group, or let the fixtures start their own broker, and name its variables in blumfeld_env."
        )
    elif servers and os.environ.get(_READY_FILE_VARIABLE) and not config.stash[SHARED_BROKER].variables:
        text = (
            f"The `kafka` fixtures and ${_SERVERS_VARIABLE} ({servers}) name different brokers, because the fixtures "
            "ignore that variable and start their own brokers. To give the service the fixtures' broker, add "
            f'blumfeld_env = ["{_SERVERS_VARIABLE}"] to [tool.pytest.ini_options], and run pytest without '
            "`blumfeld run`."
        )
    else:
        return
    config.pluginmanager.register(_Note(options.respell(config, text), notes), "blumfeld-run-notice")


class _Note:
    """The pytest plugin that adds a note once a test uses a cluster, and counts the tests that cannot use it."""

    def __init__(self, text: str, notes: SummarySection) -> None:
        self._text = text
        self._notes = notes

    @pytest.hookimpl(tryfirst=True)
    def pytest_fixture_setup(self, fixturedef: Any) -> None:
        is_own = fixturedef.func.__module__ == "blumfeld.testing.plugin"
        if is_own and fixturedef.argname.startswith("blumfeld") and fixturedef.argname != "blumfeld_group":
            self._notes.add_once(self._text)

    @pytest.hookimpl(tryfirst=True)
    def pytest_terminal_summary(self, terminalreporter: Any, config: pytest.Config) -> None:
        if count := sum(_SKIP_REASON in str(report.longrepr) for report in terminalreporter.stats.get("skipped", ())):
            text = (
                f"--kafka skipped {count} test(s) that need the plugin's own brokers. If such a test only runs a "
                "service or creates topics, use the fixture kafka_session instead of kafka_broker and kafka.run."
            )
            self._notes.add_once(options.respell(config, text))
