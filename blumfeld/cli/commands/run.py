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
from types import FrameType
from typing import TYPE_CHECKING, Final

import click

from blumfeld.cli.commands import up
from blumfeld.env.platform import system
from blumfeld.launch.healthcheck import READY_FILE
from blumfeld.launch.proxy_bypass import loopback_bypass

if TYPE_CHECKING:
    from blumfeld.node.ready_file import Ready

START_TIMEOUT_S: Final = 90.0
SETTINGS_TAIL_LINES: Final = 200
NOT_FOUND, SIGNALLED = 127, 128
"""The shell's exit codes for a missing command and, with the signal number added, for a command killed by a signal."""
_INTERNAL_OPTIONS: Final = frozenset(
    {"ready_file", "plan_file", "stop_with_stdin", "own_foreground", "default_profile"}
)
"""The options of `up` that `run` sets itself or does not offer."""
_OTHER_CLUSTER_VARIABLES: Final = ("BLUMFELD_COMMAND_CONFIG", "BLUMFELD_TOKEN", "BLUMFELD_CONTROL")
_DEFAULTS: Final = {
    "port": "a free port; with --config, as for `up`",
    "profile": "test; with --data or --config, as for `up`",
}
"""The defaults that differ from those of `up`, as the help shows them."""


class _RunCommand(click.Command):
    """A command that passes the options before CMD to `up` and leaves the remaining arguments to CMD."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        given = list(args)
        rest = super().parse_args(ctx, args)
        words = ctx.params.get("words") or ()
        for_up = given[: len(given) - len(words)]
        if for_up[-1:] == ["--"]:
            del for_up[-1]
        if ctx.params.get("config_file") is None:
            if ctx.params.get("port") is None:
                for_up += ["--port", "0"]
            if ctx.params.get("profile") is None and ctx.params.get("data") is None:
                for_up += ["--default-profile", "test"]
        ctx.params = {"words": words, "for_up": for_up}
        return rest


def _run(words: Sequence[str], for_up: Sequence[str]) -> None:
    """Start a broker, run CMD with $KAFKA_BOOTSTRAP_SERVERS set to its address, and then stop the broker.

    Accepts the options of `blumfeld up`. The exit code is that of CMD. If the cluster is secured,
    $BLUMFELD_COMMAND_CONFIG is the path of a client properties file.

    \b
    Examples:
      blumfeld run -- pytest
      blumfeld run --brokers 3 -- npm test
      blumfeld run --user alice:secret -- blumfeld topics
    """
    if shutil.which(words[0]) is None:
        click.echo(f"Error: the command {words[0]!r} was not found or is not executable", err=True)
        sys.exit(NOT_FOUND)
    from blumfeld.launch.process import BrokerProcess, StartFailed

    forwarder = _SignalForwarder()
    temp_dir = tempfile.mkdtemp(prefix="blumfeld-")
    ready_file = os.path.join(temp_dir, "ready.json")
    broker = BrokerProcess(["up", *for_up], ready_file=ready_file, log_file=os.path.join(temp_dir, "log"))
    try:
        broker.start()
        try:
            ready = broker.wait_ready(START_TIMEOUT_S)
        except StartFailed as error:
            raise click.ClickException(str(error)) from error
        _show_saved_settings(broker.tail(SETTINGS_TAIL_LINES))
        if ready.console:
            click.echo(f"console  {ready.console}", err=True)
        code = forwarder.run(words, _environment(ready, ready_file))
        if not broker.is_running:
            click.echo(
                f"Warning: the broker exited with code {broker.exit_code} before the command finished:", err=True
            )
            click.echo(broker.tail(), err=True)
    finally:
        broker.stop()
        shutil.rmtree(temp_dir, ignore_errors=True)
    sys.exit(code)


def _show_saved_settings(output: str) -> None:
    """Print the saved settings from the broker's otherwise hidden output, unless only a profile is saved."""
    from blumfeld.launch.kept_settings import LINE_PREFIX

    lines = [line.strip() for line in output.splitlines() if line.startswith(LINE_PREFIX)]
    if len(lines) > 1:
        click.echo("\n".join(lines), err=True)


def _environment(ready: Ready, ready_file: str) -> Mapping[str, str]:
    """Return the command's environment, with the bootstrap servers, client configuration files and control port."""
    variables = {name: value for name, value in os.environ.items() if name not in _OTHER_CLUSTER_VARIABLES}
    variables |= {"KAFKA_BOOTSTRAP_SERVERS": ready.bootstrap_servers, READY_FILE: ready_file}
    variables |= {f"BLUMFELD_CLIENT_{kind.upper()}": path for kind, path in ready.clients.items()}
    if "java" in ready.clients:
        variables |= loopback_bypass(variables)
        variables["BLUMFELD_COMMAND_CONFIG"] = ready.clients["java"]
    if ready.control:
        variables["BLUMFELD_CONTROL"] = next(iter(ready.control.values()))
    return variables


class _SignalForwarder:
    """A signal handler that forwards signals to the command. Before the command starts, a signal exits this process."""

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
        try:
            # running the user's command is the purpose of `run`
            self._command = subprocess.Popen(words, executable=shutil.which(words[0]), env=environment)  # noqa: S603
        except OSError as error:
            raise click.ClickException(f"{words[0]}: {error.strerror}") from error
        for signal_number in self._pending_signals:
            self._on_signal(signal_number, None)
        code = self._command.wait()
        return code if code >= 0 else SIGNALLED - code


def _with_run_default(option: click.Parameter) -> click.Parameter:
    """Return an option of `up`, with help that shows the default of `run` if that differs."""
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
        click.Argument(["words"], nargs=-1, required=True, type=click.UNPROCESSED, metavar="-- CMD…"),
    ],
)
