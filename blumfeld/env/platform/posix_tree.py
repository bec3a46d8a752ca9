"""Start and stop a command with all the processes that it creates. POSIX only.

A tree is treated like a container: its first process gets SIGTERM, and its exit ends the others.

A process belongs to a tree if it is in the tree's session, has its `MARKER_VARIABLE`, or is the child of a
process that belongs to it. No single rule is enough, because a child can start a session, clear its environment, or
outlive its parent. Where processes cannot be listed, as in a macOS sandbox, the tree is the first process's group.

Invariant: no process of a tree outlives `ProcessTree.kill`. If this process gets SIGKILL, a guard process kills the
first process's group, but processes in other groups survive.
"""

from __future__ import annotations

import os
import select
import signal
import subprocess
import sys
import threading
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from typing import IO, Any, Final

import psutil

from blumfeld.env.debuggers import hide_from_debuggers
from blumfeld.env.unpatched import real_time, sleep

assert sys.platform != "win32"

MARKER_VARIABLE: Final = "BLUMFELD_CRASH_TEST_PROCESS"
"""The variable that identifies the descendants of a tree's first process, even if they have left its session."""
KILL_TIMEOUT_S: Final = 10.0
POLL_S: Final = 0.01


@contextmanager
def deferring_signals() -> Iterator[None]:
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
        self._group: int | None = None
        self._known: list[psutil.Process] = []
        self._cleanup = ExitStack()

    @deferring_signals()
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
        self._pid = self._group = self._first.pid
        reader = threading.Thread(target=read_output, args=(self._first.stdout,), daemon=True)
        hide_from_debuggers(reader)
        reader.start()
        self._cleanup.callback(reader.join, 1.0)

    @property
    def exit_code(self) -> int | None:
        """The exit code of the first process, or None while it runs."""
        return self._first.poll()

    def local_ports(self) -> set[int]:
        """Return the local ports of the TCP sockets of the tree's processes."""
        found = self._try_scan()
        pids = [self._pid] if found is None else [process.pid for process in found]
        return {port for pid in pids if pid is not None for port in _ports(pid)}

    def terminate(self, others_after_s: float) -> None:
        """Send SIGTERM to the first process.

        A wrapper may not forward the signal. `has_stopped` therefore sends it to the other processes once the first has
        exited, or after `others_after_s`.
        """
        self._try_scan()  # some children can be recognized only while their parent runs
        self._first.terminate()
        self._others_due_s = real_time.monotonic() + others_after_s

    def has_stopped(self) -> bool:
        """Return whether all processes have exited."""
        has_exited = self.exit_code is not None
        if self._others_due_s is not None and (has_exited or real_time.monotonic() > self._others_due_s):
            self._others_due_s = None
            if (found := self._try_scan()) is None:
                self._signal_group(signal.SIGTERM)
            else:
                _signal([process for process in found if process.pid != self._pid], signal.SIGTERM)
        # Callers poll this method, so it scans the machine's processes only once the known ones have exited.
        return has_exited and not any(map(_is_alive, self._known)) and not self._signal_all(0)

    @deferring_signals()
    def kill(self) -> None:
        """Kill all processes, and wait until they have exited."""
        deadline_s = real_time.monotonic() + KILL_TIMEOUT_S
        while self._signal_all(signal.SIGKILL) and real_time.monotonic() < deadline_s:
            sleep(POLL_S)
        if self._pid is not None:
            self._first.poll()
        self._cleanup.close()

    def _signal_all(self, number: int) -> bool:
        """Send a signal to all processes, and return whether there were any. Signal 0 has no effect on them."""
        if (found := self._try_scan()) is None:
            return self._signal_group(number)
        _signal(found, number)
        return bool(found)

    def _signal_group(self, number: int) -> bool:
        if self._group is not None:
            self._first.poll()  # a zombie counts as a member
            try:
                os.killpg(self._group, number)
            except (ProcessLookupError, PermissionError):  # macOS raises the latter if only zombies are left
                self._group = None  # another process can get this ID now
        return self._group is not None

    def _try_scan(self) -> list[psutil.Process] | None:
        with suppress(psutil.Error, OSError):
            return self.scan()
        return None

    def scan(self) -> list[psutil.Process]:
        """Find, remember and return the tree's living processes. Raises OSError if processes cannot be listed."""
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


def is_readable(pipe: IO[bytes], *, wait: bool) -> bool:
    """Return whether a pipe has unread bytes or has ended, or False if that is unknown. With `wait`, wait for that."""
    with suppress(OSError, ValueError, AttributeError):  # the pipe is closed, or eventlet has removed `poll`
        poller = select.poll()  # `select.select` rejects high descriptors
        poller.register(pipe.fileno(), select.POLLIN)
        return bool(poller.poll(None if wait else 0))
    return False


def own_ports() -> set[int]:
    """Return the local ports of this process's TCP sockets."""
    return _ports(os.getpid())


def _ports(pid: int) -> set[int]:
    with suppress(psutil.Error, OSError):
        return {each.laddr.port for each in tcp_sockets(psutil.Process(pid)) if each.laddr}
    return set()


def tcp_sockets(process: psutil.Process) -> list[Any]:
    """Return the TCP sockets of a process, or an empty list if they cannot be read."""
    with suppress(psutil.Error, OSError):
        return list((process.net_connections if psutil.version_info >= (6,) else process.connections)("tcp"))
    return []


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
