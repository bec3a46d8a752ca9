"""Resource usage of this process: CPU time, memory and open files."""

from __future__ import annotations

import os
import time
from contextlib import suppress

from blumfeld.env.platform import system

DESCRIPTORS = "/proc/self/fd"
MEMORY = "/proc/self/statm"


def process_cpu_s() -> float:
    """Return the CPU time of the whole process, in seconds."""
    return time.process_time()


def thread_cpu_s() -> float:
    """Return the CPU time of the calling thread, in seconds."""
    return time.thread_time()


def resident_bytes() -> int | None:
    """Return the resident set size in bytes, or None if it is unavailable."""
    from mmap import PAGESIZE

    with suppress(OSError, ValueError), open(MEMORY, encoding="ascii") as file:
        return int(file.read().split()[1]) * PAGESIZE
    return None


def open_files() -> int | None:
    """Return the number of file descriptors that this process has open, or None if it is unknown."""
    with suppress(OSError):
        return os.stat(DESCRIPTORS).st_size or len(os.listdir(DESCRIPTORS))
    return None


def max_open_files() -> int | None:
    """Return the limit on open file descriptors, or None if it is unlimited or unknown."""
    return system.open_file_limit()
