"""The pytest hooks that implement `--kafka-audit`; `plugin.py` registers them.

The audit covers each test with its fixtures. Each pytest-xdist worker audits its own brokers and sends the findings to
the main process. Under `blumfeld run --audit`, the plugin names the current test to that command's cluster and passes
on the findings of the fixtures' brokers, so that the command prints one report.
"""

from __future__ import annotations

import os
from contextlib import ExitStack
from typing import TYPE_CHECKING, Any, Final
from weakref import WeakKeyDictionary

import pytest

from blumfeld.checks.audit import AUDIT_VARIABLE
from blumfeld.testing.faults import broker_events

if TYPE_CHECKING:
    from blumfeld.checks.audit.audit import AuditReport
    from blumfeld.testing.faults.targets import Broker

OPTIONS: Final[dict[str, dict[str, Any]]] = {
    "-audit": {
        "action": "store_true",
        "help": "Report Kafka client behaviour that passes in a test and causes harm in production.",
    },
    "-audit-fail": {"action": "store_true", "help": "Run the audit, and fail the run if it has findings."},
    "-audit-ignore": {
        "action": "append",
        "metavar": "NAME,...",
        "help": "Leave out the audit's findings with these names.",
    },
    "-audit-json": {"metavar": "PATH", "help": "Run the audit, and write its findings to this JSON file."},
}
_WORKER_FINDINGS: Final = "blumfeld_audit_findings"
_WORKER_HAS_CLIENTS: Final = "blumfeld_audit_has_clients"
_WORKER_HAS_APPLICATION: Final = "blumfeld_audit_has_application"
_FINDINGS_PER_REQUEST: Final = 500


def configure(config: pytest.Config, *, is_external: bool) -> None:
    """Enable the audit if the user requested it. Raises `pytest.UsageError` if its options are invalid."""
    option = config.option
    is_requested = bool(option.blumfeld_audit or option.blumfeld_audit_fail or option.blumfeld_audit_json)
    if is_requested and is_external:
        raise pytest.UsageError(
            "--kafka-audit cannot observe the external cluster given by --kafka: remove one of the options, or use "
            "`blumfeld run --audit`"
        )
    if is_requested or os.environ.get(AUDIT_VARIABLE):
        config.pluginmanager.register(_AuditPlugin(config, is_requested=is_requested), "blumfeld-audit")


class _AuditPlugin:
    def __init__(self, config: pytest.Config, *, is_requested: bool) -> None:
        from blumfeld.checks.audit.audit import AuditRun, parse_names

        try:
            self._ignored = parse_names(config.option.blumfeld_audit_ignore or ())
        except ValueError as error:
            raise pytest.UsageError(f"--kafka-audit-ignore: {error}") from error
        self._config = config
        self._is_requested = is_requested
        self._is_worker = hasattr(config, "workerinput")
        self._run_url = os.environ.get(AUDIT_VARIABLE)
        self._audit = AuditRun()
        self._cleanup = ExitStack()
        self._report: AuditReport | None = None
        self._problems: dict[str, None] = {}
        self._observed_pids: WeakKeyDictionary[Broker, int] = WeakKeyDictionary()

    def broker_ready(self, broker: Broker) -> None:
        self._audit.add(broker, broker.id, broker.control)
        self._observed_pids[broker] = broker.pid

    def broker_stopping(self, broker: Broker) -> None:
        from blumfeld.checks.audit.findings import incomplete

        self._audit.remove(broker)
        if broker.is_running and self._observed_pids.get(broker, broker.pid) != broker.pid:
            self._observed_pids[broker] = broker.pid
            evidence = f"Broker {broker.id} was not observed after it was started again."
            self._audit.include([incomplete(evidence, "Call wait_ready() after start(), or use restart().")])

    def _call_run(self, endpoint: str, **arguments: Any) -> None:
        """Call the cluster of `blumfeld run --audit`, if there is one. Workers share it, so they name no tests."""
        from blumfeld.control.client import Control, ControlError

        if self._run_url and not self._is_worker:
            try:
                Control(self._run_url, "the cluster of `blumfeld run`").call(endpoint, **arguments)
            except ControlError as error:
                self._problems[f"Cannot report to `blumfeld run --audit`: {error}"] = None

    def _report_clients_to_run(self, *, only_own: bool) -> None:
        from blumfeld.control.client import Control, ControlError

        if self._run_url and self._audit.has_clients:
            control = Control(self._run_url, "the cluster of `blumfeld run`")
            try:
                control.call("audit/include", findings=[], has_clients=True, only_own=only_own)
            except ControlError:  # the command of an earlier release rejects `only_own`
                self._call_run("audit/include", findings=[], has_clients=True)

    def pytest_sessionstart(self) -> None:
        self._cleanup.enter_context(broker_events.observed_by(self))

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self, item: pytest.Item) -> None:
        self._audit.begin_test(item.nodeid)
        self._call_run("audit/test", name=item.nodeid)

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_teardown(self) -> None:
        self._audit.collect()  # before the fixtures delete the test's topics

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodedown(self, node: Any) -> None:
        """Receive the findings of a pytest-xdist worker."""
        from blumfeld.checks.audit.findings import incomplete

        lost = [incomplete(f"Worker {node.gateway.id} crashed, so its findings are lost.")]
        output = getattr(node, "workeroutput", {})
        self._audit.include(
            output.get(_WORKER_FINDINGS, lost),
            has_clients=output.get(_WORKER_HAS_CLIENTS, False),
            has_application=output.get(_WORKER_HAS_APPLICATION, False),
        )

    @pytest.hookimpl(trylast=True)
    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        from blumfeld.checks.audit.audit import AuditReport
        from blumfeld.checks.audit.findings import incomplete

        self._cleanup.close()
        if os.environ.get("BLUMFELD_CLUSTER_CONTROL") and not (self._run_url or self._is_worker):
            self._audit.include([incomplete("The cluster of `blumfeld run` was not audited.", "Pass --audit to it.")])
        findings, option = self._audit.stop(is_partial=self._is_worker or bool(self._run_url)), self._config.option
        if self._is_worker:
            output = {
                _WORKER_FINDINGS: findings,
                _WORKER_HAS_CLIENTS: self._audit.has_clients,
                _WORKER_HAS_APPLICATION: self._audit.has_application,
            }
            self._config.workeroutput.update(output)  # type: ignore[attr-defined]
            return
        only_own = not self._audit.has_application
        # Under `blumfeld run --audit`, the application may have used that command's cluster.
        report = self._report = AuditReport(findings, self._ignored, lacks_application=only_own and not self._run_url)
        self._call_run("audit/test", name=None)
        for start in range(0, len(report.findings), _FINDINGS_PER_REQUEST):
            self._call_run("audit/include", findings=report.findings[start : start + _FINDINGS_PER_REQUEST])
        self._report_clients_to_run(only_own=only_own)
        if option.blumfeld_audit_json:
            try:
                report.write_json(self._config.invocation_params.dir / option.blumfeld_audit_json)
            except OSError as error:
                self._problems[f"Cannot write the file of --kafka-audit-json: {error}"] = None
        if not session.exitstatus and (self._problems or (option.blumfeld_audit_fail and report.findings)):
            session.exitstatus = pytest.ExitCode.TESTS_FAILED

    def pytest_terminal_summary(self, terminalreporter: Any) -> None:
        if self._report is not None and self._is_requested:
            needs_attention = bool(self._report.findings) or self._report.is_empty_pass
            terminalreporter.write_line(self._report.summary(), yellow=needs_attention)
        for problem in self._problems:
            terminalreporter.write_line(problem, red=True)
