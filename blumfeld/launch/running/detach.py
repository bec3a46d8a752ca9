"""`blumfeld up --detach`: the command that waits for the start, and the background process that outlives it.

The command runs `blumfeld up` again as a child process. The child shares the terminal while it reads its options, so it
can ask for passwords and read files that are pipes. It then calls `leave_terminal`, and writes only to its log. The
command prints the banner, the warnings and a failure from that log, until the child has written its ready file.
"""

from __future__ import annotations

import asyncio
import math
import os
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final

from blumfeld.env.platform import system
from blumfeld.launch.processes.broker import MAX_LOG_BYTES, POLL_S, with_package_path
from blumfeld.launch.processes.broker_warnings import find_warnings
from blumfeld.launch.processes.routine_events import is_routine
from blumfeld.launch.running.cleanup import check_room, forget
from blumfeld.launch.running.records import READY_SUFFIX, read_all_records, read_records, records_directory
from blumfeld.node.errors import StartError
from blumfeld.node.ready_file import PROGRESS_MARKER, Ready

KEPT_LOGS: Final = 10
"""The number of logs that are kept of processes that have exited."""
TRIM_INTERVAL_S: Final = 1.0
QUORUM_CHECK_INTERVAL_S: Final = 0.1
QUORUM_CHECKS: Final = 10
"""The number of consecutive checks that must find the quorum missing, so that a simultaneous start can complete."""
QUIET_START_S: Final = 5.0
"""The time, from its first report, for which a node's wait for the others is too ordinary to be printed."""
_WAITING: Final = "blumfeld  listening, but not ready"


def start_detached(arguments: Sequence[str], ready_file: str | None, echo: Callable[..., object]) -> int:
    """Start `blumfeld up ARGUMENTS` in the background, and return the exit code for this command.

    `echo` prints a line, on standard error if `err` is true. Raises OSError, and StartError if the child has exited
    without an error message of its own.
    """
    log = _create_log()
    own_ready_file = f"{log}{READY_SUFFIX}"
    closed: dict[str, Any] = {
        name: subprocess.DEVNULL for name in ("stdin", "stdout", "stderr") if not getattr(sys, name)
    }
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    restore_terminal = system.save_terminal()
    child = subprocess.Popen(  # noqa: S603  runs Blumfeld itself
        [sys.executable, "-P", "-m", "blumfeld", "up", "--detached-log", log, *arguments],
        env=with_package_path(os.environ),
        close_fds=False,  # an option may name a pipe, such as /dev/fd/63
        **closed,
    )
    try:
        has_started = _relay_start(child, log, ready_file or own_ready_file, echo)
    except BaseException:
        child.terminate()
        child.wait()
        restore_terminal()  # a password prompt has turned the echo off
        raise
    finally:
        if child.returncode is not None:  # a start that has failed is no death
            with suppress(OSError):
                forget(record for record in read_all_records() if record.log == log and not record.is_running)
        if not os.path.getsize(log):
            os.remove(log)
    if has_started:
        Ready.remove_stale(own_ready_file)
        echo(f"  log  {log}")
        child.returncode = 0  # otherwise Popen warns that the child is still running
        return 0
    if child.returncode not in (1, 2):
        hint = f". Its log is {log}" if os.path.exists(log) else ""
        raise StartError(f"The cluster was stopped before it was ready (exit code {child.returncode}){hint}")
    return child.returncode


def _create_log() -> str:
    """Create an empty private log and return its path. Remove the oldest logs of processes that have exited."""
    directory = None
    with suppress(OSError):
        directory = records_directory()
        in_use = {record.log for record in read_records()}
        ended = sorted((log for log in directory.glob("up-*.log") if str(log) not in in_use), key=os.path.getmtime)
        for log in ended[:-KEPT_LOGS]:
            if log.stat().st_size:  # an empty log belongs to a start that has no record yet
                log.unlink()
                Ready.remove_stale(f"{log}{READY_SUFFIX}")
    try:
        check_room(directory)
        descriptor, path = tempfile.mkstemp(".log", "up-", directory)
    except OSError:  # the user's disk or quota is full
        descriptor, path = tempfile.mkstemp(".log", "blumfeld-up-")
    os.close(descriptor)
    return path


def _relay_start(child: subprocess.Popen[bytes], log: str, ready_file: str, echo: Callable[..., object]) -> bool:
    """Print the relevant lines of the log until the start has ended, and return whether it succeeded."""
    partial_line, is_banner, is_failure, is_waiting = b"", False, False, False
    quiet_until = math.inf
    with open(log, "rb") as file:
        while True:
            has_exited, ready = child.poll() is not None, Ready.read(ready_file)  # before the lines that led to it
            *lines, partial_line = (partial_line + file.read()).split(b"\n")
            for line in (line.decode(errors="replace") for line in lines):
                is_failure = is_failure or line.startswith(("Error: ", "Usage: ", "Traceback "))
                is_banner = line.startswith("blumfeld ") or (is_banner and line.startswith("  "))
                is_waiting = is_waiting or line.startswith(_WAITING)
                if is_routine(line, is_stopping=False) and not is_failure:
                    quiet_until = min(quiet_until, time.monotonic() + QUIET_START_S)
                    if time.monotonic() < quiet_until:
                        continue
                if is_banner or is_failure or PROGRESS_MARKER in line or find_warnings([line]):
                    echo(line, err=not is_banner)
            if has_exited or is_waiting or (ready is not None and ready.pid == child.pid):
                return not has_exited
            time.sleep(POLL_S)


def leave_terminal(log: str) -> None:
    """Start a new session, release every file that the caller passed on, and write all further output to `log`."""
    system.start_session()
    for descriptor in map(int, os.listdir("/dev/fd")):
        with suppress(OSError):  # the listing includes its own descriptor
            if descriptor > 2 and os.get_inheritable(descriptor):  # the files that Python opens are not inheritable
                os.close(descriptor)
    with open(os.devnull, "rb") as nothing, open(log, "ab") as output:
        for descriptor, file in enumerate((nothing, output, output)):
            os.dup2(file.fileno(), descriptor)
    threading.Thread(target=_keep_trimming, args=(Path(log),), name="log-trimmer", daemon=True).start()


def _keep_trimming(log: Path) -> None:
    with log.open("a+b", buffering=0) as file:  # the open file is trimmed even if someone removes or renames it
        while True:
            time.sleep(TRIM_INTERVAL_S)
            with suppress(OSError):
                trim_log(file.fileno())


def trim_log(descriptor: int) -> None:
    """Keep only the newest lines of a log that exceeds `MAX_LOG_BYTES`.

    The file is changed in place, because several processes append to it.
    """
    size, kept_bytes = os.fstat(descriptor).st_size, MAX_LOG_BYTES // 2
    if size > MAX_LOG_BYTES:
        newest = system.pread(descriptor, MAX_LOG_BYTES, size - kept_bytes).partition(b"\n")[2]
        os.ftruncate(descriptor, 0)
        os.write(descriptor, b"(older lines were removed)\n" + newest)


@contextmanager
def report_missing_quorum(describe: Callable[[], str | None]) -> Iterator[None]:
    """Let the waiting command return if, during the block, `describe` keeps saying that other nodes must start."""
    loop = asyncio.get_running_loop()
    timer: asyncio.TimerHandle

    def check(count: int) -> None:
        nonlocal timer
        awaited = describe()
        if awaited is not None and count >= QUORUM_CHECKS:
            sys.stdout.write(f"{_WAITING}\n  waiting for  {awaited}\n  process IDs  {os.getpid()}\n")
            sys.stdout.flush()
        else:
            timer = loop.call_later(QUORUM_CHECK_INTERVAL_S, check, 0 if awaited is None else count + 1)

    timer = loop.call_later(QUORUM_CHECK_INTERVAL_S, check, 0)
    try:
        yield
    finally:
        timer.cancel()
