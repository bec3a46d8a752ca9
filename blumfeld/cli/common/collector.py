"""Garbage collector settings for the process of a command.

A command allocates its modules, and then batches of records that reference counting frees. With Python's default
threshold, the collector scans each batch in vain, which costs up to a fifth of the CPU time of `produce` and `consume`.
The collector stays enabled, so the garbage of any command is bounded. A server and an endless `consume` restore the
threshold, because they need short pauses and little garbage.

At exit, Python would scan and free every class and function. Frozen objects are skipped, so no finalizer in a reference
cycle runs then. No output may depend on one: `ending_process` flushes standard output, and commands close their files.
Another program that runs a command in its own process may depend on one, so its objects are not frozen.
"""

from __future__ import annotations

import atexit
import gc
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

GEN0_THRESHOLD: Final = 100_000
"""The net allocations between two collections. The imports of a command, or a batch of records, stay below this."""

_replaced: list[tuple[int, ...]] = []
"""The thresholds that `collecting_rarely` has replaced, until they are restored."""


@contextmanager
def collecting_rarely() -> Iterator[None]:
    """Raise the collector's threshold during the block, and skip the collection at the exit of the process."""
    atexit.unregister(_freeze_own_process)  # a program can run several commands
    atexit.register(_freeze_own_process)
    _replaced.append(gc.get_threshold())
    gc.set_threshold(GEN0_THRESHOLD)
    try:
        yield
    finally:
        restore_threshold()


def _freeze_own_process() -> None:
    """Freeze all objects if the main program is the `blumfeld` script or `python -m blumfeld`."""
    directory, name = os.path.split(getattr(sys.modules.get("__main__"), "__file__", None) or "")
    program = os.path.basename(directory) if name == "__main__.py" else name
    if program.removesuffix(".exe") == "blumfeld":
        gc.freeze()


def restore_threshold() -> None:
    """End the effect of `collecting_rarely` on the threshold, if it still applies."""
    if _replaced:
        gc.set_threshold(*_replaced.pop())
