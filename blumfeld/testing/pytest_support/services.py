"""Tie the programs of `run` to the tests and fixtures that start them. `services/sharing.py` has the rules."""

from __future__ import annotations

from collections.abc import Generator
from contextlib import ExitStack
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import pytest

from blumfeld.testing.helpers import notices
from blumfeld.testing.helpers.owners import Kind, Owner, Settings, owners
from blumfeld.testing.pytest_support import fixture_use, mocks, options
from blumfeld.testing.pytest_support.shared_broker import BUILTIN, SHARED_BROKER
from blumfeld.testing.services import sharing

if TYPE_CHECKING:
    from blumfeld.testing.services.program import Program

OUTPUT_SECTION: Final = "Kafka services"


class Services:
    """The pytest plugin for the programs of `run`. Its setup hook must run after that of the isolation."""

    def __init__(self, config: pytest.Config) -> None:
        self._config = config
        self._item: pytest.Item | None = None
        self._test: Owner | None = None
        self._failed_earlier: list[Program] = []
        self._test_end, run_end = ExitStack(), ExitStack()
        settings = Settings(config.stash[SHARED_BROKER].variables_for, self._skip_if_external)
        run_end.enter_context(owners.running(Owner(Kind.RUN, settings)))
        config.add_cleanup(run_end.close)
        notices.absence_observers.append(self._on_absence)
        config.add_cleanup(partial(notices.absence_observers.remove, self._on_absence))

    def _on_absence(self, connection: object) -> None:
        for program in sharing.used_programs():
            program.note_if_quit()

    def _skip_if_external(self) -> None:
        __tracebackhide__ = True
        if self._config.option.blumfeld != BUILTIN:
            reason = "run(reads=...) observes its brokers, so it cannot use the external cluster given by --kafka"
            pytest.skip(options.respell(self._config, reason))

    def pytest_runtest_setup(self, item: pytest.Item) -> None:
        self._end_test()
        self._item, self._test = item, Owner(Kind.TEST, add_finalizer=item.addfinalizer)
        self._test_end.callback(sharing.end_owner, self._test)
        self._test_end.enter_context(owners.running(self._test))
        for program in sharing.programs:
            program.begin_report()
        self._failed_earlier = sharing.begin_test()

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)
    def pytest_fixture_setup(self, fixturedef: Any, request: pytest.FixtureRequest) -> Generator[None, Any, None]:
        """Make a fixture with a wider scope the owner of the programs that it starts."""
        if isinstance(request.node, pytest.Item):
            yield
            return
        instance = fixture_use.FixtureInstance(fixturedef, self._item)
        requester = owners.current if owners.is_in_fixture else None
        owner = Owner(
            Kind.FIXTURE,
            add_finalizer=request.addfinalizer,
            is_used=lambda: instance.is_used_by(self._item) or (requester is not None and requester.is_used()),
            is_dynamic=fixturedef not in fixture_use.definitions(self._item),
        )
        request.addfinalizer(partial(sharing.end_owner, owner))  # the first finalizer runs last
        with owners.running(owner):
            yield

    def pytest_runtest_call(self) -> None:
        """Fail a test that shares a program that had failed before it, even if the test makes no wait."""
        __tracebackhide__ = True
        for program in (each for each in self._failed_earlier if each.owner.is_used()):
            try:
                program.check()
            except AssertionError as error:  # its traceback would show only pytest's hooks
                raise pytest.fail.Exception(f"{type(error).__name__}: {error}", pytrace=False) from None

    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtest_teardown(self) -> Generator[None, Any, None]:
        if self._test:
            self._test.add_finalizer = None  # pytest accepts no more finalizers
        yield
        self._end_test()

    def pytest_sessionfinish(self) -> None:
        self._end_test()  # Ctrl-C skips the teardown hook

    def _end_test(self) -> None:
        self._test = None
        self._test_end.close()

    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtest_makereport(self) -> Generator[None, Any, None]:
        """Add what the programs have printed during a failed test to its report."""
        outcome = yield
        if outcome.excinfo is None and outcome.get_result().failed and self._test:
            with mocks.reporting(outcome.get_result(), OUTPUT_SECTION):
                if lines := [line for program in sharing.used_programs() for line in program.report()]:
                    outcome.get_result().sections.append((OUTPUT_SECTION, "\n".join(lines)))
