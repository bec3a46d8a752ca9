"""Start and stop the processes of a service, and run the `--probe` and `--reset` commands. POSIX only.

An instance is treated like a container: its first process gets SIGTERM, and its exit ends the others.

A process belongs to an instance if it is in the instance's session, has its `MARKER_VARIABLE`, or is the child of a
process that belongs to it. No single rule is enough, because a child can start a session, clear its environment, or
outlive its parent.

Invariant: no process of an instance outlives `Instance.kill`. If this process gets SIGKILL, a guard process kills the
first process's group, but processes in other groups survive.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from typing import IO, Final

import psutil

from blumfeld.checks.crash import NotChecked

assert sys.platform != "win32"

MARKER_VARIABLE: Final = "BLUMFELD_CRASH_TEST_PROCESS"
"""The variable that identifies the descendants of a tree's first process, even if they have left its session."""
MAX_LINE_BYTES: Final = 2_000
MAX_OUTPUT_BYTES: Final = 16 << 20
KILL_TIMEOUT_S: Final = 10.0
POLL_S: Final = 0.01


@contextmanager
def _deferring_signals() -> Iterator[None]:
    """Run the signal handlers only after a block. Python discards an exception that one raises in a hook of `fork`."""
    received: list[int] = []
    try:
        with ExitStack() as restore:
            for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
                if (
                    callable(handler := signal.getsignal(number))
                    and threading.current_thread() is threading.main_thread()
                ):
                    restore.callback(signal.signal, number, handler)
                    signal.signal(number, lambda arrived, _: received.append(arrived))
            yield
    finally:
        for arrived in received:
            signal.raise_signal(arrived)


class ProcessTree:
    """One start of a command, with all the processes that it creates."""

    _first: subprocess.Popen[bytes]

    def __init__(self, lock_descriptors: Sequence[int] = ()) -> None:
        """Prepare a tree. If this process gets SIGKILL, `lock_descriptors` stay open until the guard has acted."""
        self._lock_descriptors = lock_descriptors
        self._marker = os.urandom(8).hex()
        self._others_due_s: float | None = None
        self._pid: int | None = None
        self._known: list[psutil.Process] = []
        self._cleanup = ExitStack()

    @_deferring_signals()
    def launch(
        self,
        words: Sequence[str],
        environment: Mapping[str, str],
        read_output: Callable[[IO[bytes]], None],
        cwd: str | None = None,
    ) -> None:
        """Start the command, and a thread that passes its standard output and error to `read_output`.

        Raises OSError. `kill` also works if this call has failed, or if Ctrl-C has interrupted it.
        """
        guard = subprocess.Popen(
            ["/bin/sh", "-c", "read group && { read line; kill -s KILL -- -$group; }"],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            pass_fds=self._lock_descriptors,
            start_new_session=True,
        )
        self._cleanup.enter_context(guard)
        self._cleanup.callback(guard.kill)
        assert guard.stdin is not None
        to_guard = guard.stdin.fileno()
        self._first = subprocess.Popen(  # noqa: S603  running the user's command is the purpose
            words,
            env={**environment, MARKER_VARIABLE: self._marker},
            cwd=cwd,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            start_new_session=True,
            # The child reports its own ID, because this process could be killed before it learns that ID.
            preexec_fn=lambda: os.write(to_guard, b"%d\n" % os.getpid()),
        )
        self._pid = self._first.pid
        reader = threading.Thread(target=read_output, args=(self._first.stdout,), daemon=True)
        reader.start()
        self._cleanup.callback(reader.join, 1.0)

    @property
    def exit_code(self) -> int | None:
        """The exit code of the first process, or None while it runs."""
        return self._first.poll()

    def terminate(self, others_after_s: float) -> None:
        """Send SIGTERM to the first process.

        A wrapper may not forward the signal. `has_stopped` therefore sends it to the other processes once the first has
        exited, or after `others_after_s`.
        """
        self.scan()  # some children can be recognized only while their parent runs
        self._first.terminate()
        self._others_due_s = time.monotonic() + others_after_s

    def has_stopped(self) -> bool:
        """Return whether all processes have exited."""
        has_exited = self.exit_code is not None
        if self._others_due_s is not None and (has_exited or time.monotonic() > self._others_due_s):
            self._others_due_s = None
            _signal([process for process in self.scan() if process.pid != self._pid], signal.SIGTERM)
        # Callers poll this method, so it scans the machine's processes only once the known ones have exited.
        return has_exited and not any(map(_is_alive, self._known)) and not self.scan()

    @_deferring_signals()
    def kill(self) -> None:
        """Kill all processes, and wait until they have exited."""
        deadline_s = time.monotonic() + KILL_TIMEOUT_S
        while (found := self.scan()) and time.monotonic() < deadline_s:
            _signal(found, signal.SIGKILL)
            time.sleep(POLL_S)
        if self._pid is not None:
            self._first.poll()
        self._cleanup.close()

    def scan(self) -> list[psutil.Process]:
        """Find, remember and return the tree's living processes."""
        members = []
        others_by_parent = defaultdict(list)
        earliest_s = psutil.Process().create_time()
        for pid in psutil.pids():
            with suppress(psutil.Error):
                process = psutil.Process(pid)
                if process.create_time() < earliest_s:
                    continue
                if process in self._known or self._is_in_session(process) or self._has_marker(process):
                    members.append(process)
                else:
                    others_by_parent[process.ppid()].append(process)
        parents = list(members)
        while parents:
            children = others_by_parent.pop(parents.pop().pid, [])
            members += children
            parents += children
        self._known = [process for process in members if _is_alive(process)]
        return self._known

    def _is_in_session(self, process: psutil.Process) -> bool:
        try:
            return os.getsid(process.pid) == self._pid
        except OSError:
            return False

    def _has_marker(self, process: psutil.Process) -> bool:
        try:
            return bool(process.environ().get(MARKER_VARIABLE) == self._marker)
        except (psutil.Error, OSError, SystemError):  # macOS raises the last for some processes
            return False


def _is_alive(process: psutil.Process) -> bool:
    try:
        # A zombie's other threads may still hold its sockets.
        return bool(process.is_running() and (process.status() != psutil.STATUS_ZOMBIE or process.num_threads() > 1))
    except psutil.Error:
        return False


def _signal(processes: Sequence[psutil.Process], number: int) -> None:
    for process in processes:
        with suppress(psutil.Error):
            process.send_signal(number)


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
        found: dict[object, tuple[str, int]] = {}
        for process in self.scan():
            with suppress(psutil.Error, OSError):
                sockets = (process.net_connections if psutil.version_info >= (6,) else process.connections)("tcp")
                found |= {(s.laddr, s.raddr): s.raddr for s in sockets if s.status == psutil.CONN_ESTABLISHED}
        return found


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
        text = result.read(MAX_OUTPUT_BYTES).decode(errors="replace")
    if code:
        raise NotChecked(": ".join([f"{option} exited with code {code}", *text.strip().splitlines()[-1:]]))
    return text
