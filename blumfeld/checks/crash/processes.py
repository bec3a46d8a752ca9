"""Start and stop the processes of a service, and run the `--probe` and `--reset` commands. POSIX only."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import IO, Final

import psutil

from blumfeld.checks.crash import NotChecked

assert sys.platform != "win32"

from blumfeld.env.platform.posix_tree import POLL_S, ProcessTree, tcp_sockets  # noqa: E402  only POSIX has it

MAX_LINE_BYTES: Final = 2_000
MAX_OUTPUT_BYTES: Final = 16 << 20


class Instance(ProcessTree):
    """One start of the service's command."""

    def start(self, words: Sequence[str], environment: Mapping[str, str], on_line: Callable[[str], None]) -> None:
        """Start the command. Raises `NotChecked`."""
        try:
            self.launch(words, environment, partial(_copy_lines, on_line=on_line))
        except OSError as error:
            raise NotChecked(f"cannot start {words[0]}: {error.strerror}") from error

    def is_running(self, program: str) -> bool:
        """Return whether one of the processes has this name."""
        for process in self.scan():
            with suppress(psutil.Error):
                if process.name() == program:
                    return True
        return False

    def connections(self) -> dict[object, tuple[str, int]]:
        """Return the remote IP address and port of each open TCP connection, by a key that identifies it."""
        sockets = [each for process in self.scan() for each in tcp_sockets(process)]
        return {(each.laddr, each.raddr): each.raddr for each in sockets if each.status == psutil.CONN_ESTABLISHED}


def _copy_lines(output: IO[bytes], on_line: Callable[[str], None]) -> None:
    with output:
        while line := output.readline(MAX_LINE_BYTES):
            on_line(line.decode(errors="replace").rstrip())


def _is_running_under(pid: int, program: str) -> bool:
    """Return whether a process or one of its descendants has this name."""
    with suppress(psutil.Error):
        process = psutil.Process(pid)
        return process.name() == program or any(_is_running_under(child.pid, program) for child in process.children())
    return False


def run_shell(
    option: str,
    command: str,
    environment: Mapping[str, str],
    timeout_s: float,
    on_wait: Callable[[Callable[[str], bool]], None] | None = None,
) -> str:
    """Run the shell command of an option and return its output. Raises `NotChecked` if it fails.

    A command that exits may leave processes running, such as a database that it has restarted.
    `on_wait` is called repeatedly with a function that returns whether the command is running a given program.
    """
    with tempfile.TemporaryFile() as output, tempfile.TemporaryFile() as errors:
        shell = subprocess.Popen(  # noqa: S603
            ["/bin/sh", "-c", command],
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=errors,
            start_new_session=True,
        )
        deadline_s = time.monotonic() + timeout_s
        try:
            while True:
                code = shell.poll()
                if max(os.fstat(file.fileno()).st_size for file in (output, errors)) > MAX_OUTPUT_BYTES:
                    raise NotChecked(f"{option} printed more than {MAX_OUTPUT_BYTES >> 20} MiB")
                if code is not None:
                    break
                if time.monotonic() > deadline_s:
                    raise NotChecked(f"{option} did not finish within {timeout_s:g} s (--timeout)")
                if on_wait is not None:
                    on_wait(partial(_is_running_under, shell.pid))
                time.sleep(POLL_S)
        finally:
            if shell.returncode is None:
                with suppress(ProcessLookupError, PermissionError):
                    os.killpg(shell.pid, signal.SIGKILL)
                shell.wait()
        result = errors if code else output
        result.seek(0)
        text = result.read(MAX_OUTPUT_BYTES).decode(errors="replace" if code else "surrogateescape")
    if code:
        raise NotChecked(": ".join([f"{option} exited with code {code}", *text.strip().splitlines()[-1:]]))
    return text
