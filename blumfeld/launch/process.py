"""A `blumfeld` process of its own, seen from the one that started it: start, readiness, signals, output.

Used by the supervisor of `up --brokers N` and by the test fixture. The child ends by itself when this process dies,
however it dies: its standard input is a pipe that nobody else holds (`--stop-with-stdin`).
"""

from __future__ import annotations

import io
import os
import signal
import site
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING

from blumfeld.launch.ready import GREETING, Ready

if TYPE_CHECKING:
    from blumfeld.launch.forkserver import Child

POLL_S = 0.005
LAST_WORDS_S = 1.0
"""How long output of a child that ended, or is ready, may still be on its way."""
LOG_TAIL_LINES = 30
KILL_TIMEOUT_S = 30.0
CAN_FORK = sys.platform == "linux"
"""macOS has `fork` too, but its system libraries are not safe to use in the child."""


class StartFailed(RuntimeError):
    """A broker process ended, or did not become ready in time. The message carries the end of its log."""


def able_to_import_us(environment: Mapping[str, str]) -> dict[str, str]:
    """The child looks for no module in its working directory (`-P`): an application may have a `queue.py` there.

    Where this package is not installed but found otherwise, that place is named.
    """
    home = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
    if home in site.getsitepackages():
        return dict(environment)
    known = environment.get("PYTHONPATH")
    return {**environment, "PYTHONPATH": f"{known}{os.pathsep}{home}" if known else home}


def warm_up() -> None:
    """Begin to make ready what processes with a `scratch` directory are forked from."""
    if CAN_FORK:
        from blumfeld.launch.forkserver import nursery

        nursery(able_to_import_us(os.environ))


class BrokerProcess:
    """One child process that runs `blumfeld up …` and reports readiness by file."""

    def __init__(
        self,
        arguments: Sequence[str],
        *,
        ready_file: str,
        log_file: str,
        on_line: Callable[[str], None] | None = None,
        scratch: str | None = None,
    ) -> None:
        """`on_line` is called with every line of output, in a thread; the log file gets them in any case.

        `scratch`: a directory that is wanted no longer than this process is there. Given that, the child is forked from
        one that has imported all, where the platform has it.
        """
        self._arguments = tuple(arguments)
        self._on_line = on_line
        self._ready_file = ready_file
        self.log_file = log_file
        self._scratch = scratch
        self._child: subprocess.Popen[bytes] | Child | None = None
        self._copier: threading.Thread | None = None
        self._has_greeted = threading.Event()

    @property
    def pid(self) -> int:
        """The process id of the child that runs, or ran last."""
        assert self._child is not None, "not started"
        return self._child.pid

    @property
    def is_running(self) -> bool:
        return self._child is not None and self._child.poll() is None

    @property
    def exit_code(self) -> int | None:
        """None while it runs; negative: the signal that ended it."""
        return None if self._child is None else self._child.poll()

    def command(self) -> list[str]:
        """What is run."""
        return [sys.executable, "-P", "-m", "blumfeld", *self._own_arguments()]

    def _own_arguments(self) -> list[str]:
        return [*self._arguments, "--ready-file", self._ready_file, "--stop-with-stdin"]

    def start(self, environment: Mapping[str, str] | None = None) -> None:
        """Start the child, in this process's environment unless told otherwise; its output goes to the log file."""
        assert not self.is_running
        self.wait(0.0)  # gives back what one before it left
        Ready.withdraw(self._ready_file)
        environment = able_to_import_us(os.environ if environment is None else environment)
        with open(self.log_file, "ab") as log:
            self._child = self._forked(environment, log.fileno()) or subprocess.Popen(  # noqa: S603  our own module
                self.command(),
                stdin=subprocess.PIPE,
                stdout=log if self._on_line is None else subprocess.PIPE,
                stderr=subprocess.STDOUT,
                start_new_session=True,
                env=environment,
            )
        if self._on_line is not None:
            assert isinstance(self._child, subprocess.Popen)
            self._has_greeted.clear()
            self._copier = threading.Thread(target=self._copy_output, args=(self._child, self._on_line), daemon=True)
            self._copier.start()

    def _forked(self, environment: Mapping[str, str], log: int) -> Child | None:
        """The child, from the nursery; None where there can be none, or not with this environment."""
        if self._scratch is None or not CAN_FORK:
            return None
        from blumfeld.launch.forkserver import nursery

        try:
            found = nursery(environment)
            return None if found is None else found.fork(self._own_arguments(), environment, log, self._scratch)
        except OSError:  # it was killed meanwhile, or this directory is gone
            return None

    def _copy_output(self, child: subprocess.Popen[bytes], on_line: Callable[[str], None]) -> None:
        assert isinstance(child.stdout, io.BufferedReader)
        begun, greets = b"", False
        with open(self.log_file, "ab") as log, child.stdout as output:
            while found := output.read1():
                log.write(found)
                log.flush()
                *lines, begun = (begun + found).split(b"\n")
                for line in lines:
                    on_line(line.decode("utf-8", "replace"))
                greets = greets or GREETING.encode() in found
                if greets and not begun:  # all lines of a greeting are written at once
                    self._has_greeted.set()
        if begun:
            on_line(begun.decode("utf-8", "replace"))
        self._has_greeted.set()

    def poll_ready(self) -> Ready | None:
        """What the ready file says once it is there, and what the child said before was passed on. Raises StartFailed
        where the child ended before."""
        ready = Ready.read(self._ready_file)
        if ready is not None and self._copier is not None:
            self._has_greeted.wait(LAST_WORDS_S)
        if ready is None and not self.is_running:
            if self._copier is not None:
                self._copier.join(LAST_WORDS_S)
            raise StartFailed(f"{self._name} ended with {self.exit_code}:\n{self.tail()}")
        return ready

    @property
    def _name(self) -> str:
        """What its user knows it by: a node of the cluster, not the files that tell it which."""
        words = iter(self._arguments)
        return f"node {next(words)}" if "--node" in words else f"blumfeld {self._arguments[0]}"  # others may be secret

    def wait_ready(self, timeout_s: float) -> Ready:
        """Wait for readiness. Raises StartFailed."""
        deadline = time.monotonic() + timeout_s
        while (ready := self.poll_ready()) is None:
            if time.monotonic() > deadline:
                raise StartFailed(f"not ready after {timeout_s:.0f} s:\n{self.tail()}")
            time.sleep(POLL_S)
        return ready

    def signal(self, number: int) -> None:
        """Send a signal to the child if it runs."""
        if self._child is not None and self._child.poll() is None:
            self._child.send_signal(number)

    def stop(self, timeout_s: float = 30.0) -> int:
        """Stop cleanly (SIGTERM), or by force after `timeout_s`. Returns the exit code."""
        self.signal(signal.SIGCONT)
        self.signal(signal.SIGTERM)
        return self.wait(timeout_s)

    def kill(self) -> None:
        """SIGKILL, and wait until it is gone."""
        self.signal(signal.SIGKILL)
        self.wait(KILL_TIMEOUT_S)

    def wait(self, timeout_s: float) -> int:
        """Wait for the end, forcing it after `timeout_s`. Returns the exit code."""
        if self._child is None:
            return 0
        try:
            code = self._child.wait(timeout_s)
        except subprocess.TimeoutExpired:
            self._child.kill()
            code = self._child.wait(KILL_TIMEOUT_S)
        if self._child.stdin is not None:
            self._child.stdin.close()
        return code

    def tail(self, lines: int = LOG_TAIL_LINES) -> str:
        """The end of the child's output."""
        try:
            with open(self.log_file, encoding="utf-8", errors="replace") as log:
                return "".join(log.readlines()[-lines:]).rstrip("\n")
        except FileNotFoundError:
            return ""
