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
from typing import Final

import click

from blumfeld.checks.audit import AUDIT_VARIABLE, run_audit
from blumfeld.checks.chaos import run_chaos
from blumfeld.cli.commands import up
from blumfeld.cli.servers.temporary_broker import (
    UpProcess,
    open_control_port,
    show_seed_warnings,
    show_variable_warnings,
)
from blumfeld.env.platform import system
from blumfeld.env.printable import warn
from blumfeld.launch.processes.command_environment import command_environment

SETTINGS_TAIL_LINES: Final = 200
NOT_FOUND, SIGNALLED = 127, 128
"""The shell's exit code for a missing command, and its base exit code for signals.

A process that a signal kills is reported with the base plus the signal number.
"""
_INTERNAL_OPTIONS: Final = frozenset(
    {
        "detach",
        "detached_log",
        "ready_file",
        "plan_file",
        "stop_with_stdin",
        "own_foreground",
        "default_profile",
        "free_registry_port",
        "shared_variables",
    }
)
"""The options of `up` that `run` sets itself or does not offer."""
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
    from blumfeld.launch.processes.broker import StartFailed
    from blumfeld.launch.processes.client_tools import install_client_tools

    forwarder = _SignalForwarder()
    with ExitStack() as cleanup:
        temp_dir = tempfile.mkdtemp(prefix="blumfeld-")
        cleanup.callback(shutil.rmtree, temp_dir, ignore_errors=True)
        tools = install_client_tools(os.path.join(temp_dir, "bin"), os.environ)
        if shutil.which(words[0], path=tools["PATH"]) is None:
            click.echo(f"Error: the command {words[0]!r} was not found or is not executable", err=True)
            sys.exit(NOT_FOUND)
        up_process = UpProcess(for_up, temp_dir, has_free_port=has_free_port, needs_control_port=bool(chaos or audit))
        cleanup.callback(up_process.stop)
        up_process.start()
        try:
            ready = up_process.wait_ready()
        except StartFailed as error:
            raise click.ClickException(str(error)) from error
        _show_saved_settings(up_process.process.tail(SETTINGS_TAIL_LINES))
        show_seed_warnings(up_process.process.log_file)
        show_variable_warnings(up_process.process.log_file, set())
        if ready.console:
            click.echo(f"console  {ready.console}", err=True)
        environment = command_environment(ready, up_process.ready_file, os.environ) | tools
        control_url = ready.cluster_control or open_control_port(up_process, ready, cleanup)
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
            warn(f"the broker exited with code {exit_code} before the command finished:")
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


def _show_saved_settings(output: str) -> None:
    """Print the lines about saved settings from the broker's output, which is otherwise hidden.

    Nothing is printed if the only saved setting is a profile.
    """
    from blumfeld.launch.settings.saved_settings import LINE_PREFIX

    lines = [line.strip() for line in output.splitlines() if line.startswith(LINE_PREFIX)]
    if len(lines) > 1:
        click.echo("\n".join(lines), err=True)


def _show_warnings(log_file: str) -> None:
    """Print the brokers' warnings, which often explain a failure that the client reports only as a lost connection."""
    from blumfeld.launch.processes.broker_warnings import find_warnings

    # A closed standard error or a removed log must not change the exit code.
    with suppress(OSError), open(log_file, encoding="utf-8", errors="replace") as log:
        if warnings := find_warnings(log):
            click.echo("\n  ".join(["The command failed. The broker logged these warnings:", *warnings]), err=True)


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
