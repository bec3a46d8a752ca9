"""Keep the plugin working beside mocking libraries. `env/unpatched.py` has the functions that avoid their patches."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from importlib import import_module
from typing import Final

import pytest

from blumfeld.env.unpatched import real_files

_BLOCKED_SOCKETS: Final = (
    "The Kafka fixtures connect to their brokers through sockets, which pytest-socket has blocked.\n"
    "Run pytest with --allow-hosts=127.0.0.1, or mark the test with @pytest.mark.enable_socket."
)
_LAZY_PACKAGES: Final = (
    "testing",
    "testing.faults",
    "testing.helpers",
    "testing.helpers.matching",
    "testing.isolation",
    "testing.services",
)


def import_kit() -> None:
    """Import the test kit's modules now if pyfakefs is loaded.

    A module that is first imported while pyfakefs is active gets the fake `os` module, and is unloaded afterwards with
    its state, such as the faults to undo.
    """
    if "pyfakefs" not in sys.modules:
        return
    with real_files():
        from pkgutil import iter_modules

        for package in map(import_module, (f"blumfeld.{name}" for name in _LAZY_PACKAGES)):
            for module in iter_modules(package.__path__, f"{package.__name__}."):
                if not module.ispkg:
                    try:
                        import_module(module.name)
                    except ModuleNotFoundError:  # it needs an extra, and its first use reports that
                        continue


def explain_blocked_sockets(report: pytest.TestReport, error: BaseException) -> None:
    """Name the option that lets the fixtures connect, if pytest-socket caused a test's error."""
    if type(error).__module__ == "pytest_socket" or type(error.__context__).__module__ == "pytest_socket":
        report.sections.append(("Kafka and pytest-socket", _BLOCKED_SOCKETS))


@contextmanager
def reporting(report: pytest.TestReport, title: str) -> Iterator[None]:
    """Turn an error while a section is written into the section's text, because it would end the pytest session."""
    try:
        with real_files():
            yield
    except (Exception, pytest.fail.Exception) as error:  # noqa: BLE001  a test's mocks can raise anything
        report.sections.append((title, f"The state could not be read: {error!r}"))
