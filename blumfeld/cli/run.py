"""`blumfeld run -- CMD`: a broker, or a cluster of them, for as long as a command runs.

Owns the command's environment, the way of signals to it, and its exit code. The brokers are those of `blumfeld up` with
the same options, in a process of their own that a Ctrl-C does not reach.
"""

from __future__ import annotations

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

from blumfeld.cli import up
from blumfeld.launch.healthcheck import READY_FILE

if TYPE_CHECKING:
    from blumfeld.launch.ready import Ready

START_TIMEOUT_S: Final = 90.0
KEPT_WITHIN_LINES: Final = 200
NOT_FOUND, SIGNALLED = 127, 128
"""Exit codes as shells have them; the number of the signal is added."""
_OURS: Final = frozenset({"ready_file", "plan_file", "stop_with_stdin", "own_foreground", "default_profile"})
"""Options of `up` that are for who starts it."""
_OF_OTHER_CLUSTERS: Final = ("BLUMFELD_COMMAND_CONFIG", "BLUMFELD_TOKEN", "BLUMFELD_CONTROL")


class _Run(click.Command):
    """Takes the options of `up` up to the command, whose words are its own."""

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
    """Start a broker, run a command that finds it by $KAFKA_BOOTSTRAP_SERVERS, and stop the broker.

    \b
    blumfeld run -- pytest
    blumfeld run --brokers 3 -- npm test
    blumfeld run --user alice:secret -- sh -c 'kafka-topics.sh --command-config $BLUMFELD_COMMAND_CONFIG …'

    Takes what `blumfeld up` takes; the port is a free one unless --port says which. The exit code is the command's.
    """
    if shutil.which(words[0]) is None:
        click.echo(f"Error: there is no command {words[0]!r} that can be run", err=True)
        sys.exit(NOT_FOUND)
    from blumfeld.launch.process import BrokerProcess, StartFailed

    passing_on = _PassingOn()
    scratch = tempfile.mkdtemp(prefix="blumfeld-")
    ready_file = os.path.join(scratch, "ready.json")
    broker = BrokerProcess(["up", *for_up], ready_file=ready_file, log_file=os.path.join(scratch, "log"))
    try:
        broker.start()
        try:
            ready = broker.wait_ready(START_TIMEOUT_S)
        except StartFailed as error:
            raise click.ClickException(str(error)) from error
        _show_kept_settings(broker.tail(KEPT_WITHIN_LINES))
        if ready.console:
            click.echo(f"console  {ready.console}", err=True)
        code = passing_on.run(words, _environment(ready, ready_file))
        if not broker.is_running:
            click.echo(f"Warning: the broker ended before the command, with {broker.exit_code}:", err=True)
            click.echo(broker.tail(), err=True)
    finally:
        broker.stop()
        shutil.rmtree(scratch, ignore_errors=True)
    sys.exit(code)


def _show_kept_settings(output: str) -> None:
    """Repeat the broker's lines about kept settings, unless there is only a profile: its output is not shown."""
    from blumfeld.launch.kept_settings import LINE_PREFIX

    lines = [line.strip() for line in output.splitlines() if line.startswith(LINE_PREFIX)]
    if len(lines) > 1:
        click.echo("\n".join(lines), err=True)


def _environment(ready: Ready, ready_file: str) -> Mapping[str, str]:
    """What the command is told: where the cluster is, how to get in, and where it can be controlled."""
    found = {name: value for name, value in os.environ.items() if name not in _OF_OTHER_CLUSTERS}
    found |= {"KAFKA_BOOTSTRAP_SERVERS": ready.bootstrap_servers, READY_FILE: ready_file}
    found |= {f"BLUMFELD_CLIENT_{kind.upper()}": path for kind, path in ready.clients.items()}
    if "java" in ready.clients:
        found["BLUMFELD_COMMAND_CONFIG"] = ready.clients["java"]
    if ready.control:
        found["BLUMFELD_CONTROL"] = next(iter(ready.control.values()))
    return found


class _PassingOn:
    """Signals that are meant for the command; before it is started, they end us."""

    def __init__(self) -> None:
        self._command: subprocess.Popen[bytes] | None = None
        self._early: list[int] | None = None
        """Those that came while it was started."""
        for name in ("SIGINT", "SIGTERM", "SIGHUP", "SIGQUIT", "SIGUSR1", "SIGUSR2"):
            if hasattr(signal, name):
                signal.signal(getattr(signal, name), self._on_signal)

    def _on_signal(self, number: int, frame: FrameType | None) -> None:
        if self._command is None:
            if self._early is None:
                sys.exit(SIGNALLED + number)
            self._early.append(number)
            return
        if number not in (signal.SIGINT, signal.SIGQUIT) or not _is_in_foreground():
            self._command.send_signal(number)

    def run(self, words: Sequence[str], environment: Mapping[str, str]) -> int:
        """Run it to its end; its exit code."""
        self._early = []
        try:
            self._command = subprocess.Popen(words, env=environment)  # noqa: S603  that is what we are for
        except OSError as error:
            raise click.ClickException(f"{words[0]}: {error.strerror}") from error
        for number in self._early:
            self._on_signal(number, None)
        code = self._command.wait()
        return code if code >= 0 else SIGNALLED - code


def _is_in_foreground() -> bool:
    """Whether a terminal's Ctrl-C reaches the command without us."""
    try:
        terminal = os.open("/dev/tty", os.O_RDONLY | os.O_NOCTTY)
    except OSError:
        return False
    try:
        return os.tcgetpgrp(terminal) == os.getpgrp()
    except OSError:
        return False
    finally:
        os.close(terminal)


command = _Run(
    "run",
    callback=_run,
    help=_run.__doc__,
    context_settings={"allow_interspersed_args": False},
    params=[
        *(option for option in up.command.params if option.name not in _OURS),
        click.Argument(["words"], nargs=-1, required=True, type=click.UNPROCESSED, metavar="-- CMD…"),
    ],
)
