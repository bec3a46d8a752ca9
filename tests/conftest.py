"""Loads the suite's plugins, adds the option `--require-java`, and speeds up parallel collection."""

from __future__ import annotations

import gc
import os
import signal
from collections.abc import Generator, Iterator
from contextlib import suppress
from importlib import import_module
from pathlib import Path

import pytest

from bench.bytecode import keep_bytecode
from tests.interop import java

pytest_plugins = ["tests.plugins.tiers", "tests.plugins.hypothesis_seeds", "tests.plugins.leaked_clients"]

keep_bytecode()  # The tests start hundreds of processes.
signal.signal(signal.SIGINT, signal.default_int_handler)  # Shells start background jobs with SIGINT ignored.


def pytest_configure(config: pytest.Config) -> None:
    """Keep the plugins that `addopts` disables out of the pytest processes that tests start. `-p NAME` restores one."""
    disabled = [f"-p {word}" for word in config.getini("addopts") if word.startswith("no:")]
    os.environ["PYTEST_ADDOPTS"] = " ".join([*disabled, os.environ.get("PYTEST_ADDOPTS", "")])


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--require-java", action="store_true", help="Fail tests that need Java instead of skipping them")


@pytest.hookimpl(wrapper=True)
def pytest_collection(session: pytest.Session) -> Generator[None, object, object]:
    """Keep the garbage collector away from the modules and tests, which live until the end of the run."""
    gc.disable()
    try:
        _import_share_of_modules(session)
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


def _import_share_of_modules(session: pytest.Session) -> None:
    """Import a different share of the test modules in each xdist worker, so that each module is compiled only once."""
    worker: dict[str, str] | None = getattr(session.config, "workerinput", None)
    if worker is None or session.config.args != session.config.getini("testpaths"):
        return
    modules = sorted(Path(__file__).parent.rglob("test_*.py"))
    for file in modules[int(worker["workerid"].removeprefix("gw")) :: int(worker["workercount"])]:
        with suppress(Exception, pytest.skip.Exception):  # Normal collection reports the error later.
            import_module(".".join(file.relative_to(session.config.rootpath).with_suffix("").parts))


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Reject test IDs that contain a memory address.

    Such IDs differ between processes, so xdist workers would disagree on the collected tests.
    """
    unstable_ids = [item.nodeid for item in items if " at 0x" in item.nodeid]
    if unstable_ids:
        raise pytest.UsageError(f"Test IDs contain memory addresses; pass ids= to parametrize: {unstable_ids[:3]}")


@pytest.fixture(scope="session", autouse=True)
def _own_runtime_directory(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Keep brokers in a user namespace, where the user's ID is 0, out of the real root user's runtime directory."""
    with pytest.MonkeyPatch.context() as patch:
        if os.name == "posix" and os.getuid() != 0:
            patch.setenv("XDG_RUNTIME_DIR", str(tmp_path_factory.mktemp("runtime")))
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
