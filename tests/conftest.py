"""Loads the suite's plugins and adds the option `--require-java`."""

from __future__ import annotations

import os
import signal
from collections.abc import Generator, Iterator

import pytest

from bench.bytecode import keep_bytecode
from tests.interop import java

pytest_plugins = [
    f"tests.plugins.{name}" for name in ("tiers", "hypothesis_seeds", "leaked_clients", "observer_errors", "overhead")
]

keep_bytecode()  # The tests start hundreds of processes.
signal.signal(signal.SIGINT, signal.default_int_handler)  # Shells start background jobs with SIGINT ignored.


def pytest_configure(config: pytest.Config) -> None:
    """Keep the plugins that `addopts` disables out of the pytest processes that tests start. `-p NAME` restores one."""
    disabled = [f"-p {word}" for word in config.getini("addopts") if word.startswith("no:")]
    os.environ["PYTEST_ADDOPTS"] = " ".join([*disabled, os.environ.get("PYTEST_ADDOPTS", "")])


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--require-java", action="store_true", help="Fail tests that need Java instead of skipping them")


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Reject test IDs that contain a memory address.

    Such IDs differ between processes, so xdist workers would disagree on the collected tests.
    """
    unstable_ids = [item.nodeid for item in items if " at 0x" in item.nodeid]
    if unstable_ids:
        raise pytest.UsageError(f"Test IDs contain memory addresses; pass ids= to parametrize: {unstable_ids[:3]}")


@pytest.fixture(scope="session", autouse=True)
def _own_runtime_directory(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Keep the records of `blumfeld up` out of the user's state directory.

    Also keep brokers in a user namespace, where the user's ID is 0, out of the real root user's runtime directory.
    """
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_STATE_HOME", str(tmp_path_factory.mktemp("state")))
        if os.name == "posix" and os.getuid() != 0:
            patch.setenv("XDG_RUNTIME_DIR", str(tmp_path_factory.mktemp("runtime")))
        yield


@pytest.fixture(scope="session", autouse=True)
def _processes_without_hypothesis() -> Iterator[None]:
    """Keep the Hypothesis plugin out of the pytest processes that tests start, because it doubles their CPU time.

    This is a fixture because xdist workers, which need the plugin, would inherit a variable that is set earlier.
    """
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYTEST_ADDOPTS", "-p no:hypothesispytest", prepend=" ")
        yield


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if item.config.getoption("--require-java") and report.skipped and _needs_java(item, report):
        report.outcome = "failed"
        report.longrepr = f"--require-java is set, but this test was skipped: {report.longreprtext}"
    return report


def _needs_java(item: pytest.Item, report: pytest.TestReport) -> bool:
    """Return whether the test has the `java` marker or was skipped by the Java helper module."""
    return item.get_closest_marker("java") is not None or java.__file__ in report.longreprtext
