"""Provides a pool of worker processes for running simulation seeds.

Invariant: no worker outlives its parent process or the `with` block that created it.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager
from multiprocessing import active_children, parent_process
from multiprocessing.context import BaseContext
from threading import Thread


@contextmanager
def workers(count: int, context: BaseContext | None = None) -> Iterator[ProcessPoolExecutor]:
    """Provide a process pool whose workers are killed if the block raises, including on Ctrl-C."""
    others = set(active_children())
    with ProcessPoolExecutor(count, mp_context=context, initializer=_initialize_worker) as pool:
        try:
            yield pool
        except BaseException:
            for worker in set(active_children()) - others:
                worker.kill()
            raise


def _initialize_worker() -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # The terminal sends SIGINT to the whole group; the parent handles it.
    Thread(target=_exit_with_parent, daemon=True).start()


def _exit_with_parent() -> None:
    """Exit when the parent process exits, even if it was killed."""
    parent = parent_process()
    assert parent is not None
    parent.join()
    os._exit(1)
