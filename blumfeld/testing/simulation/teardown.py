"""Dispose of the tasks and clients of simulated processes that have ended.

A killed process runs no cleanup code and reports no unclosed clients. The objects of a simulated one stay in the test
process, where the garbage collector would resume its coroutines, and their finalizers would warn, during a later test.
They are therefore disposed of quietly when the simulation ends. A process whose application code had finished is not
treated so: a client that it has left open still warns.

Invariants:
- Cleanup code runs on its own ended loop, where an `await` suspends it. If the `await` raised an exception instead, a
  retry loop could catch that and never return control.
- Only the garbage collector finalizes an application's own objects, because a fixture may still use them.
"""

from __future__ import annotations

import asyncio
import contextvars
import ctypes
import gc
import inspect
import sys
import warnings
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any, Final, cast

from blumfeld.env.running_loop import Running, swap_running

if TYPE_CHECKING:
    from blumfeld.testing.simulation.loop import SimulatedLoop

_LIBRARIES: Final = frozenset({"aiokafka", "asyncio", "blumfeld"})
"""The packages whose background tasks do not show that an application was still at work."""
_CLIENT_LIBRARIES: Final = frozenset({"aiohttp", "aiokafka", "asyncio"})
"""The packages whose finalizers only report and close connections, which have ended with their loop."""
_MAX_INTERRUPTIONS: Final = 100
"""Each `await` in cleanup code takes one interruption. A loop that catches every exception survives them all."""


class _Interruption(BaseException):
    """Raises GeneratorExit inside an awaitable that hides its callees, such as a step of an asynchronous generator.

    Throwing GeneratorExit itself would call `close` on those callees. Python decides that by the thrown class, before
    it creates the instance.
    """

    def __new__(cls, *_: object) -> _Interruption:
        return super().__new__(SimulationEnded)


class SimulationEnded(_Interruption, GeneratorExit):
    """Interrupts an `await` of an ended process."""


def dispose(tasks: list[asyncio.Task[Any]], *, has_services: bool) -> None:
    """Unwind the unfinished tasks of ended processes, and finalize the clients of the interrupted applications.

    Args:
        tasks: The tasks, oldest first. The list receives those that cleanup code creates, and is empty afterwards.
        has_services: Whether the simulation has started a service.
    """
    interrupted = {_loop_of(task) for task in tasks if _runs_application(task)}
    # The search for clients reads the whole heap. A service may hold a client that has no task yet.
    may_have_clients = has_services or any("aiokafka" in _packages_of(task) for task in tasks)
    with _ignoring_finalizers():
        _unwind_loops(tasks, interrupted)
        if interrupted and may_have_clients:
            has_other_finalizers = _finalize_clients(interrupted)
            if has_other_finalizers:
                gc.collect()
    unwind_all(tasks)


def unwind_all(tasks: list[asyncio.Task[Any]]) -> None:
    """Unwind tasks of ended processes, and remove them from the list."""
    _unwind_loops(tasks, set(map(_loop_of, tasks)))


def _loop_of(task: asyncio.Task[Any]) -> SimulatedLoop:
    return cast("SimulatedLoop", task.get_loop())


def _runs_application(task: asyncio.Task[Any]) -> bool:
    return task in _loop_of(task).generator_cleanups or not _LIBRARIES.issuperset(_packages_of(task))


def _packages_of(task: asyncio.Task[Any]) -> Iterator[str]:
    """Yield the top-level package of each coroutine that a task is suspended in."""
    coroutine: Any = task.get_coro()
    while frame := getattr(coroutine, "cr_frame", None):
        yield frame.f_globals.get("__name__", "").partition(".")[0]
        coroutine = coroutine.cr_await


def _finalize_clients(loops: set[SimulatedLoop]) -> bool:
    """Finalize the client libraries' objects on the loops. Return whether another object there has a finalizer."""
    holders = gc.get_referrers(*loops)
    # An object refers to its attributes directly, or through its `__dict__`.
    if namespaces := [each for each in holders if type(each) is dict and "_loop" in each]:
        holders += gc.get_referrers(*namespaces)
    loop_ids = set(map(id, loops))  # an arbitrary attribute may be unhashable
    has_others = False
    for holder in holders:
        finalizer = inspect.getattr_static(type(holder), "__del__", None)
        if not inspect.isfunction(finalizer) or id(inspect.getattr_static(holder, "_loop", None)) not in loop_ids:
            continue
        if str(finalizer.__module__).partition(".")[0] in _CLIENT_LIBRARIES:
            # Unlike a call of `__del__`, this keeps the garbage collector from calling it again.
            ctypes.pythonapi.PyObject_CallFinalizer(ctypes.py_object(holder))
        else:
            has_others = True
    return has_others


def _unwind_loops(tasks: list[asyncio.Task[Any]], loops: set[SimulatedLoop]) -> None:
    """Unwind the tasks of these loops, and remove them from the list."""
    while selected := [task for task in tasks if task.get_loop() in loops]:
        tasks[:] = [task for task in tasks if task.get_loop() not in loops]
        # A worker ends before the task that started it closes their client, whose calls would then fail at once.
        for task in reversed(selected):
            with _as_current(task):
                get_context = getattr(task, "get_context", contextvars.copy_context)  # new in Python 3.12
                get_context().run(_unwind, task)


def _unwind(task: asyncio.Task[Any]) -> None:
    """Interrupt a task's coroutine until it ends."""
    coroutine: Any = task.get_coro()
    if task in _loop_of(task).generator_cleanups and not coroutine.cr_suspended:
        with suppress(BaseException):
            coroutine.send(None)
    if not _close(coroutine):
        # Never free this coroutine, even at exit. That would resume it without a loop, where it would retry for ever.
        ctypes.pythonapi.Py_IncRef(ctypes.py_object(coroutine))


def _close(awaitable: Any) -> bool:
    """Close a chain of coroutines from the inside out, and return whether it has ended.

    As with `coroutine.close`, each caller gets GeneratorExit, even if its callee has caught that and returned. But an
    `await` in cleanup code is interrupted too, where `close` would raise a RuntimeError, which retry loops catch.
    """
    for _ in range(_MAX_INTERRUPTIONS):
        callee = getattr(awaitable, "cr_await", None)
        if callee is not None and not _close(callee):
            return False
        try:
            awaitable.throw(_Interruption if callee is None else GeneratorExit)
        except BaseException:  # noqa: BLE001  any exception means that it has ended
            return True
    return False


@contextmanager
def _as_current(task: asyncio.Task[Any]) -> Iterator[None]:
    """Make a task and its loop the running ones, which `asyncio.timeout` and task groups require."""
    loop = _loop_of(task)
    outer = swap_running(Running(loop, task))
    loop.own_new_generators()
    try:
        yield
    finally:
        asyncio._leave_task(loop, task)
        swap_running(outer)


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
