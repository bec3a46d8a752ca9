"""The pytest hooks that implement `--kafka-chaos` (seeded random fault injection); `plugin.py` registers them.

Chaos mode is on during the body of each test, but not while fixtures are set up or torn down. A test's faults depend on
the seed and the test's ID. A test therefore gets the same faults whether it runs alone, with other tests or in any
pytest-xdist worker.

Under `blumfeld run`, the plugin controls that command's cluster in the same way. Workers of pytest-xdist cannot do so,
because they share the cluster.
"""

from __future__ import annotations

import os
import re
import shlex
import sys
from collections.abc import Generator, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import reduce
from itertools import accumulate
from traceback import format_exception_only
from typing import TYPE_CHECKING, Any, Final, cast
from zlib import crc32

import pytest

from blumfeld.checks.chaos import chaos
from blumfeld.control.evidence.chaos_plan import ChaosPlan
from blumfeld.env.unpatched import real_time
from blumfeld.testing.faults import broker_events
from blumfeld.testing.helpers.owners import owners
from blumfeld.testing.pytest_support import chaos_options, mocks, options

if TYPE_CHECKING:
    from blumfeld.checks.chaos.explanations import Analysis
    from blumfeld.testing.faults.targets import Broker

MAX_EXCEPTIONS: Final = 10
MAX_COMPARISON_LENGTH: Final = 5_000
"""A longer comparison is ignored, which leaves room for pytest's own message."""
_COUNT: Final = r"\s*assert (?:len\((?P<list>\w+)\)|(?P<mock>[\w.]+\.call_count)) == (?P<expected>\d+)(?:,|$)"
_REPORT: Final = pytest.StashKey[dict[str, Any]]()
_SHARED_WARNING: Final = (
    "Warning: the pytest-xdist workers share the cluster of `blumfeld run`, so its faults cannot be attributed to "
    "tests, and chaos marks and pytest's chaos settings do not apply to it. Add -n 0 to get faults per test."
)


def configure(config: pytest.Config, *, is_external: bool) -> None:
    """Enable chaos mode if the user requested it with `--kafka-chaos` or `blumfeld run --chaos`.

    Raises `pytest.UsageError` if a setting is invalid or chaos mode is combined with an external cluster.
    """
    chaos_options.add_marks(config)
    url = os.environ.get("BLUMFELD_CLUSTER_CONTROL") if os.environ.get("BLUMFELD_READY_FILE") else None
    if is_external and not (url and config.option.blumfeld == os.environ.get("KAFKA_BOOTSTRAP_SERVERS")):
        if chaos_options.is_on_command_line(config):
            raise pytest.UsageError(
                "--kafka-chaos cannot inject faults into the external cluster given by --kafka: "
                "remove --kafka-chaos or --kafka"
            )
        return
    plan = chaos_options.session_plan(config)
    if plan is None:
        return
    if url and config.option.blumfeld_chaos_shrink:
        raise pytest.UsageError(
            "--kafka-chaos-shrink cannot restart the cluster of `blumfeld run` for each rerun: "
            "use `blumfeld run --chaos-shrink -- pytest` instead"
        )
    config.pluginmanager.register(_ChaosPlugin(config, plan, url), "blumfeld-chaos")


def _command_line_id(item: pytest.Item) -> str:
    """Return a test's pytest node ID, with its path relative to the directory where pytest started."""
    start = item.config.invocation_params.dir
    path = item.path.relative_to(start) if item.path.is_relative_to(start) else item.path
    return "".join((path.as_posix(), *item.nodeid.partition("::")[1:]))


class _TestChaos(chaos.ChaosRun):
    """Chaos mode on all brokers that run during one test."""

    def broker_ready(self, broker: Broker) -> None:
        from blumfeld.control.client import ControlError

        if broker.control.url is not None:
            with suppress(ControlError):  # the broker has just crashed
                self.add(broker, broker.id, broker.control)

    def broker_stopping(self, broker: Broker) -> None:
        self.remove(broker)


class _ChaosPlugin:
    def __init__(self, config: pytest.Config, plan: ChaosPlan, run_url: str | None) -> None:
        self._config = config
        self._plan = plan
        self._run_url = run_url
        """The control port of the cluster of `blumfeld run`, if pytest runs under that command."""
        self._is_worker = hasattr(config, "workerinput")
        self._only_test = os.environ.get(chaos.TEST_VARIABLE)
        if self._only_test:  # a rerun for shrinking must not wait for the user, start workers or replace reports
            vars(config.option).update(blumfeld_keep=False, usepdb=False, numprocesses=0, dist="no", tx=[])
            vars(config.option).update(xmlpath=None, blumfeld_audit_json=None)
        self._has_failed_test = False
        self._comparison = ""
        """The last failed comparison of the current test, which pytest's own message shortens."""
        self._is_shared = bool(run_url and (self._is_worker or getattr(config.option, "numprocesses", None)))
        self._must_resume = False
        given_log = None if self._only_test else config.option.blumfeld_chaos_log
        self._logs = {os.path.abspath(path) for path in (given_log, os.environ.get(chaos.LOG_VARIABLE)) if path}
        try:
            if given_log and not self._is_worker:
                open(given_log, "wb").close()
            self._log([])
        except OSError as error:
            raise pytest.UsageError(f"cannot write the chaos log {error.filename}: {error.strerror}") from error
        self._fault_count = 0
        self._test_count = 0
        self._missed_application = True
        self._failures: list[dict[str, Any]] = []
        self._notes: list[str] = [_SHARED_WARNING] if self._is_shared else []

    def _log(self, faults: list[dict[str, Any]]) -> None:
        for path in self._logs:
            chaos.append_to_log(path, faults)

    def _call_run_cluster(self, endpoint: str, **arguments: Any) -> Any:
        """Call the control port of `blumfeld run`. If that fails, add a warning to the summary and return None."""
        from blumfeld.control.client import Control, ControlError

        try:
            return Control(self._run_url, "the cluster of `blumfeld run`").call(endpoint, **arguments)
        except ControlError as error:
            self._notes.append(f"Warning: {endpoint} failed, so faults are missing: {error}")
            return None

    def _command(self, plan: ChaosPlan, test: str) -> str:
        """Return the shell command that runs one test with the given settings."""
        option = options.respell(self._config, "--kafka")
        if self._run_url is None:
            return f"pytest {chaos.format_options(plan, f'{option}-chaos')} {shlex.quote(test)}"
        run = os.environ.get(chaos.RUN_VARIABLE, "blumfeld run")
        pytest_command = f"pytest {shlex.quote(test)}"
        if self._config.option.blumfeld != "builtin":
            pytest_command = f"sh -c {shlex.quote(f'{pytest_command} {option}=$KAFKA_BOOTSTRAP_SERVERS')}"
        return f"{run} {chaos.format_options(plan, '--chaos')} -- {pytest_command}"

    def pytest_report_header(self) -> str:
        return f"Kafka chaos seed: {self._plan.seed}"

    @pytest.hookimpl(optionalhook=True)
    def pytest_configure_node(self, node: Any) -> None:
        """Pass the seed to a pytest-xdist worker."""
        node.workerinput[chaos_options.WORKER_SEED] = self._plan.seed

    def pytest_sessionstart(self) -> None:
        """Take over chaos mode from `blumfeld run`."""
        if self._run_url and not self._is_shared and (earlier := self._call_run_cluster("chaos/stop")):
            self._must_resume = chaos.SEED_VARIABLE in os.environ
            self._log(earlier["faults"])

    def pytest_unconfigure(self) -> None:
        """Return chaos mode to `blumfeld run`, whose command may continue after pytest."""
        if self._must_resume:
            lists = {name: [os.environ[key]] for name, key in chaos.LIST_VARIABLES.items() if key in os.environ}
            self._call_run_cluster("chaos/start", seed=self._plan.seed, **lists)

    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        if self._only_test:
            items[:] = [item for item in items if item.nodeid == self._only_test]

    def pytest_assertrepr_compare(self, op: str, left: object, right: object) -> None:
        self._comparison = ""
        with suppress(Exception):  # a test's `__repr__` can raise anything
            if isinstance(left, str | bytes | list | tuple) and isinstance(right, str | bytes | list | tuple):
                lengths = accumulate(len(repr(item)) for side in (left, right) for item in side)
                if all(length <= MAX_COMPARISON_LENGTH for length in lengths):
                    self._comparison = f"assert {left!r} {op} {right!r}\n"

    def pytest_runtest_setup(self, item: pytest.Item) -> None:
        self._comparison = ""
        try:
            chaos_options.plan_for_test(self._plan, item)
        except ValueError as error:
            raise pytest.fail.Exception(f"@pytest.mark.kafka_chaos: {error}", pytrace=False) from None

    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtest_call(self, item: pytest.Item) -> Iterator[None]:
        plan = chaos_options.plan_for_test(self._plan, item)
        if plan is None:
            yield
            return
        plan = replace(plan, seed=plan.seed + crc32(item.nodeid.encode(errors="replace")))
        owners.disrupt()
        owners.current.settings = replace(owners.current.settings, has_chaos=True)
        own, controls_run = _TestChaos(plan), self._run_url and not self._is_shared
        if controls_run:
            self._call_run_cluster("chaos/start", seed=plan.seed, **plan.lists())
        try:
            with broker_events.observed_by(own):
                yield
        finally:
            report = own.stop()
            if controls_run and (other := self._call_run_cluster("chaos/stop")):
                report = _merge(plan, report, other)
            item.stash[_REPORT] = report

    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtest_makereport(self, item: pytest.Item, call: pytest.CallInfo[None]) -> Generator[None, Any, None]:
        outcome = yield
        injected = item.stash.get(_REPORT, None)
        if injected is None or outcome.excinfo is not None:
            return
        report = outcome.get_result()
        with mocks.reporting(report, "Kafka chaos"):
            self._add_to_report(item, call, report, injected)

    def _add_to_report(
        self, item: pytest.Item, call: pytest.CallInfo[None], report: Any, injected: Mapping[str, Any]
    ) -> None:
        test = _command_line_id(item)
        if report.when == "call":
            faults = [{**fault, "test": item.nodeid, "test_failed": report.failed} for fault in injected["faults"]]
            report.kafka_chaos = {  # pytest-xdist sends extra attributes to the main process
                "count": injected["count"],
                "unfired": injected["unfired"],
                "missed_application": chaos.missed_application(injected),
                "test": test,
                "faults": faults if report.failed else [],
            }
            self._log(faults)
        if report.failed:
            failure = self._failure(report, call.excinfo)
            report.sections.append(("Kafka chaos", self._failure_section(injected, test, failure)))

    def _failure(self, report: Any, raised: pytest.ExceptionInfo[BaseException] | None) -> tuple[str, str, str]:
        """Return the messages of a test's exception and its causes, the test's log, and the failed statement."""
        message, statement = _messages(raised.value) if raised else str(report.longrepr), ""
        # The comparison of an earlier assertion, which the test has caught, starts differently.
        if "..." in message and message.startswith(f"AssertionError: {self._comparison[:12]}"):
            message = self._comparison + message
        with suppress(Exception):  # there is no traceback, or its source cannot be read
            if raised:
                entry = [each for each in raised.traceback if "__unittest" not in each.frame.f_globals][-1]
                statement = str(entry.statement)
                if re.fullmatch(r"AssertionError(: \d+)?", message):
                    message = _compared_count(statement, entry.locals) or message
        return message, report.caplog + report.capstderr, statement

    def _failure_section(self, injected: Mapping[str, Any], test: str, failure: tuple[str, str, str]) -> str:
        from blumfeld.checks.chaos.verdict import explain, summarise

        if self._is_shared and not injected["count"]:
            return _SHARED_WARNING
        analysis = cast("Analysis", injected)
        explanation = summarise(analysis) if self._is_shared else explain(analysis, *failure)
        lines = [
            chaos.format_report(injected, self._plan.seed, explanation),
            f"To repeat: {self._command(self._plan, test)}",
        ]
        return "\n".join([*lines, _SHARED_WARNING] if self._is_shared else lines)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._has_failed_test |= report.failed
        result = getattr(report, "kafka_chaos", None)
        if result is None:
            return
        self._fault_count += result["count"]
        self._test_count += result["count"] > 0
        self._missed_application &= result["missed_application"]
        self._notes += [f"Did not fire in {report.nodeid}: {selector}" for selector in result["unfired"]]
        if result["faults"] and self._config.option.blumfeld_chaos_shrink:
            self._failures.append(result)

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)
    def pytest_runtestloop(self) -> Generator[None, Any, None]:
        """Shrink after the last test, but before other plugins write reports that a rerun would overwrite."""
        started_s = real_time.monotonic()
        outcome = yield
        is_interrupted = outcome.excinfo is not None and outcome.excinfo[0] is KeyboardInterrupt
        if self._failures and not (self._is_worker or self._only_test or is_interrupted):
            self._shrink(real_time.monotonic() - started_s)

    def _shrink(self, duration_s: float) -> None:
        from blumfeld.checks.chaos import chaos_shrink

        invocation = self._config.invocation_params
        arguments = [*map(str, invocation.args)]
        for option in ("--kafka-chaos", "--blumfeld-chaos"):
            if options.is_own(self._config._parser, option):
                chaos_options.separate_paths(arguments, option)
            if options.is_own(self._config._parser, f"{option}-replay"):
                arguments = chaos_shrink.without_option(arguments, (f"{option}-replay",))

        def command(plan: ChaosPlan) -> list[str]:
            settings = shlex.split(chaos.format_options(plan, "--blumfeld-chaos"))
            return [sys.executable, "-m", "pytest", *arguments, *settings]

        for number, failure in enumerate(self._failures):
            test = failure["test"]
            if number >= chaos_shrink.MAX_TESTS:
                self._notes.append(f"Not shrunk, because the limit is {chaos_shrink.MAX_TESTS} tests: {test}")
                continue
            rerun = chaos_shrink.ProcessRerun(
                self._plan, command, pytest.ExitCode.TESTS_FAILED, duration_s, failure["faults"][0]["test"]
            )
            result = chaos_shrink.shrink(failure["faults"], replace(rerun, directory=str(invocation.dir)))
            replay = self._command(replace(self._plan, replay=result.selectors), test)
            self._notes.append(f"{test}: {result.describe(replay)}")

    @pytest.hookimpl(hookwrapper=True)
    def pytest_sessionfinish(self, session: pytest.Session) -> Iterator[None]:
        """Let only the test decide whether a rerun failed, and not a check such as a minimum coverage."""
        yield
        if self._only_test and not self._has_failed_test and session.exitstatus == pytest.ExitCode.TESTS_FAILED:
            session.exitstatus = pytest.ExitCode.OK

    def pytest_terminal_summary(self, terminalreporter: Any) -> None:
        for note in dict.fromkeys(self._notes):
            terminalreporter.write_line(note, yellow=True)
        terminalreporter.write_line(
            f"Kafka chaos injected {self._fault_count} fault(s) into {self._test_count} test(s) with "
            f"{options.respell(self._config, '--kafka-chaos')}={self._plan.seed}",
            yellow=not self._fault_count,
        )
        if self._missed_application and not self._is_shared and self._plan.replay is None:
            terminalreporter.write_line(
                f"Chaos spares the `kafka` fixture's own client, and was {chaos.NOT_EXERCISED}", yellow=True
            )


def _messages(error: BaseException) -> str:
    """Return the messages of an exception and of those that it wraps, because only they may name the client's error."""
    errors = [error]
    for found in errors:
        inner = found.exceptions if isinstance(found, BaseExceptionGroup) else [found.__cause__ or found.__context__]
        errors += [each for each in inner if each is not None][: MAX_EXCEPTIONS - len(errors)]
    return "".join(line for each in errors for line in format_exception_only(each)).rstrip()


def _compared_count(statement: str, variables: Mapping[str, Any]) -> str:
    """Return the message of an assertion about a length or a mock's calls, in a module that pytest did not rewrite."""
    if found := re.match(_COUNT, statement):
        name, *attributes = (found["list"] or found["mock"]).split(".")
        value = reduce(getattr, attributes, variables[name])
        return f"assert {len(value) if found['list'] else value} == {found['expected']}"
    return ""


def _merge(plan: ChaosPlan, first: Mapping[str, Any], second: Mapping[str, Any]) -> dict[str, Any]:
    """Combine the reports of two clusters that ran under the same plan."""
    merged = {name: value if name == "seed" else value + second[name] for name, value in first.items()}
    faults = sorted(merged["faults"], key=lambda fault: fault["at_ms"])
    return merged | {"faults": faults, "unfired": chaos.unfired(plan, faults)}
