"""Start and stop a command with all the processes that it creates, on Windows. `posix_tree.py` documents the methods.

The processes are in a job object, which ends them when its handle is closed, also if this process is killed.
"""

from __future__ import annotations

import sys

assert sys.platform == "win32"

import _winapi
import msvcrt
import os
import shutil
import subprocess
import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from typing import IO, Final

from blumfeld.env.debuggers import hide_from_debuggers
from blumfeld.env.platform import windows
from blumfeld.env.unpatched import real_time

_MIN_PEEK_DELAY_S: Final = 0.0001
_MAX_PEEK_DELAY_S: Final = 0.01


class ProcessTree:
    _first: subprocess.Popen[bytes]

    def __init__(self) -> None:
        self._cleanup = ExitStack()

    def launch(
        self,
        words: Sequence[str],
        environment: Mapping[str, str],
        read_output: Callable[[IO[bytes]], None],
        cwd: str | None = None,
    ) -> None:
        # Windows would search the directory and PATH of this process, and only for `.exe` files.
        program = os.path.join(cwd or "", words[0]) if os.path.dirname(words[0]) else words[0]
        self._first = subprocess.Popen(  # noqa: S603  running the user's command is the purpose
            [shutil.which(program, path=environment.get("PATH")) or program, *words[1:]],
            env=environment,
            cwd=cwd,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            creationflags=subprocess.CREATE_NEW_PROCESS_GROUP,
        )
        reader = threading.Thread(target=read_output, args=(self._first.stdout,), daemon=True)
        hide_from_debuggers(reader)
        reader.start()
        job = windows.create_job()
        self._cleanup.callback(reader.join, 1.0)
        self._cleanup.callback(self._first.wait)
        self._cleanup.callback(_winapi.CloseHandle, job)
        self._cleanup.callback(self._first.kill)
        with suppress(OSError):  # it has already exited
            windows.add_to_job(self._first, job)

    @property
    def exit_code(self) -> int | None:
        return self._first.poll()

    def local_ports(self) -> set[int]:
        return set()

    def terminate(self, others_after_s: float) -> None:
        """Kill the processes, because Windows has no SIGTERM."""
        self.kill()

    def has_stopped(self) -> bool:
        return self.exit_code is not None

    def kill(self) -> None:
        self._cleanup.close()


def is_readable(pipe: IO[bytes], *, wait: bool) -> bool:
    """Poll a pipe. A thread that waited in a read instead would block the calls of all other threads for this pipe."""
    delay_s = _MIN_PEEK_DELAY_S
    try:
        handle = msvcrt.get_osfhandle(pipe.fileno())
        while True:
            unread_bytes, *_ = _winapi.PeekNamedPipe(handle)
            if unread_bytes or not wait:
                return bool(unread_bytes)
            real_time.sleep(delay_s)
            delay_s = min(2 * delay_s, _MAX_PEEK_DELAY_S)
    except BrokenPipeError:  # all writers have closed it
        return True
    except (OSError, ValueError):
        return False


def own_ports() -> set[int]:
    return set()
