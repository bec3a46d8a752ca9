"""Reduces the CPU time that pytest and xdist use themselves, which exceeds that of a typical quick test."""

from __future__ import annotations

import gc
from collections.abc import Generator
from contextlib import suppress
from functools import cache
from importlib import import_module
from pathlib import Path

import pytest
from _pytest.main import FSHookProxy

GC_THRESHOLD = 20_000
"""The number of new objects between two garbage collections. Python 3.11's default is 700."""


def pytest_configure(config: pytest.Config) -> None:
    """Remove AnyIO's hooks, which run for every fixture. Only the pytest processes that tests start use them."""
    if plugin := config.pluginmanager.get_plugin("anyio"):
        config.pluginmanager.unregister(plugin)


@pytest.hookimpl(wrapper=True)
def pytest_collection(session: pytest.Session) -> Generator[None, object, object]:
    """Keep the garbage collector away from the modules and tests, which live until the end of the run."""
    gc.disable()
    try:
        _import_share_of_modules(session.config)
        return (yield)
    finally:
        gc.freeze()
        gc.set_threshold(GC_THRESHOLD)
        gc.enable()


def _import_share_of_modules(config: pytest.Config) -> None:
    """Import a different share of the test modules in each xdist worker, so that each module is compiled only once."""
    worker: dict[str, str] | None = getattr(config, "workerinput", None)
    if worker is None or config.args != config.getini("testpaths"):
        return
    modules = sorted(Path(__file__).parents[1].rglob("test_*.py"))
    for file in modules[int(worker["workerid"].removeprefix("gw")) :: int(worker["workercount"])]:
        if not config.hook.pytest_ignore_collect(collection_path=file, config=config):
            with suppress(Exception, pytest.skip.Exception):  # Normal collection reports the error later.
                import_module(".".join(file.relative_to(config.rootpath).with_suffix("").parts))


def pytest_collection_finish(session: pytest.Session) -> None:
    """Look up the hooks of each test file once, now that all `conftest.py` files are loaded, not ten times per test.

    A third of the hooks are Blumfeld's own, for broker processes and the summary. In the quick tier, only the
    `readme` tests can start one, so the other files run without these hooks.
    """
    manager, all_hooks = session.config.pluginmanager, session.gethookproxy
    own_plugins = {plugin for name, plugin in manager.list_name_plugin() if name.startswith(("blumfeld-", "blumfeld_"))}
    own_plugins.discard(manager.get_plugin("blumfeld-services"))  # Simulated clients also ask it for the running test.
    is_quick_tier = session.config.getoption("--tier") == ["quick"]
    readme_files = {item.path for item in session.items if item.get_closest_marker("readme")}

    @cache
    def hooks_of(path: Path):
        hooks = all_hooks(path)
        if not is_quick_tier or path in readme_files or not path.is_file():
            return hooks
        other_conftests = hooks.remove_mods if isinstance(hooks, FSHookProxy) else set()
        return FSHookProxy(manager, own_plugins | other_conftests)

    session.gethookproxy = hooks_of


def pytest_sessionstart(session: pytest.Session) -> None:
    """Make an xdist worker omit the four messages per test that `-q` does not display. Failures are always sent."""
    option = session.config.option
    if option.verbose >= 0 or option.xmlpath or option.durations is not None:
        return
    for plugin in session.config.pluginmanager.get_plugins():
        if type(plugin).__name__ == "WorkerInteractor":
            plugin.sendevent = _only_results(plugin.sendevent)


def _only_results(send):
    def send_result(name, **event):
        is_fixture_report = name == "testreport" and event["data"]["when"] != "call"
        if name in ("logstart", "logfinish") or (is_fixture_report and event["data"]["outcome"] == "passed"):
            return
        send(name, **event)

    return send_result
