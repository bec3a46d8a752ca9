"""Dispose of the tasks and clients of simulated processes that have ended.

A killed process runs no cleanup code and reports no unclosed clients. The objects of a simulated one stay in the test
process, where their finalizers would warn during a later test. They are therefore finalized quietly when the simulation
ends. A process whose application code had finished is not treated so: a client that it has left open still warns.
"""

from __future__ import annotations

import asyncio
import ctypes
import gc
import inspect
import sys
import warnings
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any, Final

_LIBRARIES: Final = frozenset({"aiokafka", "asyncio", "blumfeld"})
"""The packages whose background tasks do not show that an application was still at work."""
_MAX_CLOSE_ATTEMPTS: Final = 20
"""Each `await` in cleanup code takes one attempt. A loop that catches every exception never ends."""


def dispose(tasks: Sequence[asyncio.Task[Any]], *, has_services: bool) -> None:
    """Close the unfinished tasks of ended processes, and finalize the clients of the interrupted applications."""
    interrupted = {task.get_loop() for task in tasks if not _LIBRARIES.issuperset(_packages_of(task))}
    # The search for clients reads the whole heap. A service may hold a client that has no task yet.
    may_have_clients = has_services or any("aiokafka" in _packages_of(task) for task in tasks)
    with _ignoring_finalizers():
        if interrupted and may_have_clients:
            for client in _clients_of(interrupted):
                # Unlike a call of `__del__`, this keeps the garbage collector from calling it again.
                ctypes.pythonapi.PyObject_CallFinalizer(ctypes.py_object(client))
        _close(task for task in tasks if task.get_loop() in interrupted)
    _close(task for task in tasks if task.get_loop() not in interrupted)


def _packages_of(task: asyncio.Task[Any]) -> Iterator[str]:
    """Yield the top-level package of each coroutine that a task is suspended in."""
    coroutine: Any = task.get_coro()
    while frame := getattr(coroutine, "cr_frame", None):
        yield frame.f_globals.get("__name__", "").partition(".")[0]
        coroutine = coroutine.cr_await


def _clients_of(loops: set[asyncio.AbstractEventLoop]) -> list[object]:
    """Return the objects that have a finalizer and one of the loops as `_loop`, as aiokafka's clients do."""
    objects = gc.get_objects()
    # Arbitrary objects and classes may be unhashable, so these sets hold IDs.
    kinds = {id(kind): kind for kind in map(type, objects)}
    finalized = {key for key, kind in kinds.items() if inspect.isfunction(getattr(kind, "__del__", None))}
    loop_ids = set(map(id, loops))
    candidates = [each for each in objects if id(type(each)) in finalized]
    return [each for each in candidates if id(inspect.getattr_static(each, "_loop", None)) in loop_ids]


def _close(tasks: Iterable[asyncio.Task[Any]]) -> None:
    for task in tasks:
        coroutine = task.get_coro()
        assert coroutine is not None
        for _ in range(_MAX_CLOSE_ATTEMPTS):
            with suppress(BaseException):
                coroutine.close()
                break


@contextmanager
def _ignoring_finalizers() -> Iterator[None]:
    """Discard the warnings and errors of cleanup code that has no event loop any more."""
    hook, sys.unraisablehook = sys.unraisablehook, lambda _: None
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", ResourceWarning)
            warnings.filterwarnings("ignore", "coroutine .* was never awaited", RuntimeWarning)
            yield
    finally:
        sys.unraisablehook = hook
