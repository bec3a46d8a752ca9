"""`blumfeld run -- CMD`: run a broker or a cluster for the duration of a command.

This module sets up the command's environment, forwards signals to it, and exits with its exit code. The brokers are
started by `blumfeld up` with the same options, in a separate process that Ctrl-C does not reach.
"""

from __future__ import annotations

import copy
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from types import FrameType
from typing import TYPE_CHECKING, Final

import click

from blumfeld.cli.commands import up
from blumfeld.env.platform import system
from blumfeld.launch.evidence import AUDIT_VARIABLE, run_audit, run_chaos
from blumfeld.launch.healthcheck import READY_FILE
from blumfeld.launch.processes.proxy_bypass import loopback_bypass
from blumfeld.launch.processes.registry_environment import OWN_URL, with_registry

if TYPE_CHECKING:
    from blumfeld.launch.processes.broker import BrokerProcess
    from blumfeld.node.ready_file import Ready

START_TIMEOUT_S: Final = 90.0
SETTINGS_TAIL_LINES: Final = 200
NOT_FOUND, SIGNALLED = 127, 128
"""The shell's exit code for a missing command, and its base exit code for signals.

A process that a signal kills is reported with the base plus the signal number.
"""
_INTERNAL_OPTIONS: Final = frozenset(
    {"ready_file", "plan_file", "stop_with_stdin", "own_foreground", "default_profile", "free_registry_port"}
)
"""The options of `up` that `run` sets itself or does not offer."""
_OTHER_CLUSTER_VARIABLES: Final = (
    *("BLUMFELD_COMMAND_CONFIG", "BLUMFELD_TOKEN", "BLUMFELD_CONTROL", "BLUMFELD_CLUSTER_CONTROL"),
    *run_chaos.VARIABLES,
    OWN_URL,
    AUDIT_VARIABLE,
)
_CONTROL_PORT_VARIABLE: Final = "KAFKA_BLUMFELD_CONTROL_PORT"
_DEFAULTS: Final = {
    "port": "a free port; with --config, the same default as `blumfeld up`",
    "profile": "test; with --data or --config, the same default as `blumfeld up`",
}
"""The help texts of the option defaults in which `blumfeld run` differs from `blumfeld up`."""


class _RunCommand(click.Command):
    """The click command for `blumfeld run`, which separates the options for `up` from the user's command."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        given = list(args)
        rest = super().parse_args(ctx, args)
        words = ctx.params.get("words") or ()
        for_up = given[: len(given) - len(words)]
        if for_up[-1:] == ["--"]:
            del for_up[-1]
        for_up = run_chaos.without_options(run_audit.without_options(for_up))
        audit = run_audit.RunAudit.from_options(ctx.params)
        chaos = run_chaos.from_parameters(ctx.params, for_up)
        has_free_port = ctx.params.get("port") == 0
        if ctx.params.get("config_file") is None:
            if ctx.params.get("port") is None and not ctx.params.get("ports"):
                for_up += ["--port", "0"]
                has_free_port = True
                for_up += ["--free-registry-port"]
            if ctx.params.get("profile") is None and ctx.params.get("data") is None:
                for_up += ["--default-profile", "test"]
        ctx.params = {"words": words, "for_up": for_up, "has_free_port": has_free_port, "chaos": chaos, "audit": audit}
        return rest


def _run(
    words: Sequence[str],
    for_up: Sequence[str],
    has_free_port: bool,
    chaos: run_chaos.RunChaos | None,
    audit: run_audit.RunAudit | None,
) -> None:
    """Start a broker, run CMD with $KAFKA_BOOTSTRAP_SERVERS set to its address, and then stop the broker.

    Accepts the options of `blumfeld up`. The exit code is that of CMD. If the cluster is secured,
    $BLUMFELD_COMMAND_CONFIG is the path of a client properties file. $BLUMFELD_CLUSTER_CONTROL is the URL of the
    control port, an HTTP API for injecting faults and for killing and restarting brokers. With --registry,
    $SCHEMA_REGISTRY_URL is the URL of the schema registry.

    Kafka's client tools, such as kafka-topics, are appended to $PATH. If CMD fails, the broker's warnings are printed.

    \b
    Examples:
      blumfeld run -- pytest
      blumfeld run --brokers 3 -- npm test
      blumfeld run --registry -- pytest
      blumfeld run --chaos -- go test ./...
      blumfeld run --user alice:secret -- blumfeld topics
    """
    from blumfeld.cli.kafka_tools.scripts import install_client_tools
    from blumfeld.launch.processes.broker import StartFailed

    forwarder = _SignalForwarder()
    with ExitStack() as cleanup:
        temp_dir = tempfile.mkdtemp(prefix="blumfeld-")
        cleanup.callback(shutil.rmtree, temp_dir, ignore_errors=True)
        tools = install_client_tools(os.path.join(temp_dir, "bin"), os.environ)
        if shutil.which(words[0], path=tools["PATH"]) is None:
            click.echo(f"Error: the command {words[0]!r} was not found or is not executable", err=True)
            sys.exit(NOT_FOUND)
        up_process = _UpProcess(for_up, temp_dir, has_free_port=has_free_port, needs_control_port=bool(chaos or audit))
        cleanup.callback(up_process.stop)
        up_process.start()
        try:
            ready = up_process.wait_ready()
        except StartFailed as error:
            raise click.ClickException(str(error)) from error
        _show_saved_settings(up_process.process.tail(SETTINGS_TAIL_LINES))
        _show_seed_warnings(up_process.process.log_file)
        if ready.console:
            click.echo(f"console  {ready.console}", err=True)
        environment = _environment(ready, up_process.ready_file) | tools
        control_url = ready.cluster_control or _open_control_port(up_process, ready, cleanup)
        if control_url:
            environment["BLUMFELD_CLUSTER_CONTROL"] = control_url
        if chaos is not None:
            environment |= chaos.start(control_url, temp_dir)
        if audit is not None:
            audit.start(control_url)
            environment[AUDIT_VARIABLE] = control_url
        code = forwarder.run(words, environment)
        if not up_process.process.is_running and not up_process.is_stopped_on_request:
            exit_code = up_process.process.exit_code
            click.echo(f"Warning: the broker exited with code {exit_code} before the command finished:", err=True)
            click.echo(up_process.process.tail(), err=True)
        elif code != 0:
            _show_warnings(up_process.process.log_file)
        if chaos is not None:
            chaos.finish(control_url, has_failed=code != 0)
        audit_code = 0 if audit is None else audit.finish()
    if chaos is not None and 0 < code < SIGNALLED:
        _SignalForwarder()  # a signal now ends this process, and with it the rerun
        chaos.shrink_if_requested(code)
    sys.exit(code or audit_code)


class _UpProcess:
    """The `blumfeld up` child process.

    If the process runs a single broker, the user's command can restart it through the HTTP API at
    `$BLUMFELD_CLUSTER_CONTROL`.
    """

    is_paused = False

    def __init__(self, options: Sequence[str], temp_dir: str, *, has_free_port: bool, needs_control_port: bool) -> None:
        self._options = options
        self._log_file = os.path.join(temp_dir, "log")
        self._has_free_port = has_free_port
        self._environment = {_CONTROL_PORT_VARIABLE: "0", **os.environ} if needs_control_port else None
        self.ready_file = os.path.join(temp_dir, "ready.json")
        self.id = -1
        self.is_stopped_on_request = False
        self.process = self._create_process()

    def _create_process(self) -> BrokerProcess:
        from blumfeld.launch.processes.broker import BrokerProcess

        return BrokerProcess(["up", *self._options], ready_file=self.ready_file, log_file=self._log_file)

    def start(self) -> None:
        self.process.wait(0.0)  # release the resources of the previous process
        self.process = self._create_process()
        self.process.start(self._environment)
        self.is_stopped_on_request = False

    def wait_ready(self) -> Ready:
        ready = self.process.wait_ready(START_TIMEOUT_S)
        node = (*ready.brokers, *ready.controllers)[0]
        self.id = node.id
        if self._has_free_port:  # clients expect a restarted broker at the same address
            self._options, self._has_free_port = [*self._options, "--port", str(node.port)], False
        return ready

    def stop(self) -> int:
        self.is_stopped_on_request = True
        return self.process.stop()

    def kill(self) -> None:
        self.is_stopped_on_request = True
        self.process.kill()


def _open_control_port(broker: _UpProcess, ready: Ready, cleanup: ExitStack) -> str:
    """Start the HTTP server behind `$BLUMFELD_CLUSTER_CONTROL` for a single broker, and return its URL.

    This server relies on the broker's own control port (`blumfeld.control.port`). Return an empty string if that port
    is disabled.
    """
    if not ready.control:
        return ""
    from blumfeld.launch.cluster_control.port import ClusterPort

    restart_problem = (
        "cannot stop or restart a single broker with TLS, authentication or a console. The same applies with a "
        "schema registry. In a one-broker cluster, the broker's process also manages the generated client config "
        "files, the console and the registry. Use --brokers 3 to run the brokers in separate processes."
    )
    is_restartable = not (ready.clients or ready.console or ready.registry)
    port = ClusterPort([broker], ready.control.values(), None if is_restartable else restart_problem)
    cleanup.callback(port.shut_down)
    return port.url


def _show_saved_settings(output: str) -> None:
    """Print the lines about saved settings from the broker's output, which is otherwise hidden.

    Nothing is printed if the only saved setting is a profile.
    """
    from blumfeld.launch.settings.saved_settings import LINE_PREFIX

    lines = [line.strip() for line in output.splitlines() if line.startswith(LINE_PREFIX)]
    if len(lines) > 1:
        click.echo("\n".join(lines), err=True)


def _show_seed_warnings(log_file: str) -> None:
    """Print the warnings about seed values that lost digits, which matter even if the command succeeds."""
    from blumfeld.cli.broker_warnings import find_warnings

    with suppress(OSError), open(log_file, encoding="utf-8", errors="replace") as log:
        for warning in find_warnings(line for line in log if " Seed topic " in line):
            click.echo(warning, err=True)


def _show_warnings(log_file: str) -> None:
    """Print the brokers' warnings, which often explain a failure that the client reports only as a lost connection."""
    from blumfeld.cli.broker_warnings import find_warnings

    # A closed standard error or a removed log must not change the exit code.
    with suppress(OSError), open(log_file, encoding="utf-8", errors="replace") as log:
        if warnings := find_warnings(log):
            click.echo("\n  ".join(["The command failed. The broker logged these warnings:", *warnings]), err=True)


def _environment(ready: Ready, ready_file: str) -> dict[str, str]:
    """Return the environment variables for the user's command.

    They include the bootstrap servers, the paths of the client configuration files and the control port's URL.
    """
    variables = {name: value for name, value in os.environ.items() if name not in _OTHER_CLUSTER_VARIABLES}
    variables |= {"KAFKA_BOOTSTRAP_SERVERS": ready.bootstrap_servers, READY_FILE: ready_file}
    variables |= {f"BLUMFELD_CLIENT_{kind.upper()}": path for kind, path in ready.clients.items()}
    if "java" in ready.clients:
        variables |= loopback_bypass(variables)
        variables["BLUMFELD_COMMAND_CONFIG"] = ready.clients["java"]
    if ready.registry:
        variables = with_registry(variables, ready.registry, ready.read_registry_credentials())
        variables |= loopback_bypass(variables)
    if ready.control:
        variables["BLUMFELD_CONTROL"] = next(iter(ready.control.values()))
    return variables


class _SignalForwarder:
    """A signal handler that forwards signals to the user's command.

    If a signal arrives before that command is started, this process exits instead.
    """

    def __init__(self) -> None:
        self._command: subprocess.Popen[bytes] | None = None
        self._pending_signals: list[int] | None = None
        """The signals received while the command was being started."""
        for name in ("SIGINT", "SIGTERM", "SIGHUP", "SIGQUIT", "SIGUSR1", "SIGUSR2", "SIGBREAK"):
            if hasattr(signal, name):
                signal.signal(getattr(signal, name), self._on_signal)

    def _on_signal(self, signal_number: int, frame: FrameType | None) -> None:
        if self._command is None:
            if self._pending_signals is None:
                sys.exit(SIGNALLED + signal_number)
            self._pending_signals.append(signal_number)
            return
        system.forward_signal(self._command, signal_number)

    def run(self, words: Sequence[str], environment: Mapping[str, str]) -> int:
        """Run the command to completion and return its exit code."""
        self._pending_signals = []
        executable = shutil.which(words[0], path=environment.get("PATH"))
        try:
            # running the user's command is the purpose of `run`
            self._command = subprocess.Popen(words, executable=executable, env=environment)  # noqa: S603
        except OSError as error:
            raise click.ClickException(f"{words[0]}: {error.strerror}") from error
        for signal_number in self._pending_signals:
            self._on_signal(signal_number, None)
        code = self._command.wait()
        return code if code >= 0 else SIGNALLED - code


def _with_run_default(option: click.Parameter) -> click.Parameter:
    """Adapt an option of `blumfeld up` so that its help text shows the default that `blumfeld run` uses.

    An option that has the same default in both commands is returned unchanged.
    """
    if not isinstance(option, click.Option) or option.name not in _DEFAULTS:
        return option
    option = copy.copy(option)
    option.help = f"{(option.help or '').partition('[default:')[0]}[default: {_DEFAULTS[option.name]}]"
    return option


command = _RunCommand(
    "run",
    callback=_run,
    help=_run.__doc__,
    context_settings={"allow_interspersed_args": False},
    params=[
        *(_with_run_default(option) for option in up.command.params if option.name not in _INTERNAL_OPTIONS),
        *run_chaos.OPTIONS,
        *run_audit.options(),
        click.Argument(["words"], nargs=-1, required=True, type=click.UNPROCESSED, metavar="-- CMD…"),
    ],
)
