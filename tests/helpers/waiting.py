"""Wait for a condition: `wait_until` in blocking code and `await until` in coroutines.

The default timeout only bounds a failure. Pass a shorter one only if the test asserts that bound.
"""

import asyncio
import inspect
import time

DEFAULT_TIMEOUT_S = 60.0


class WaitFailed(AssertionError):
    """A condition did not become true."""


def wait_until(condition, what=None, *, timeout_s=DEFAULT_TIMEOUT_S, interval_s=0.01, details=None, processes=()):
    """Call `condition` until it returns a true value, and return that value.

    Args:
        condition: A function without arguments. An exception that it raises ends the wait.
        what: The end of the sentence "Timed out waiting until ...". The default is the source of `condition`.
        timeout_s: How long to wait.
        interval_s: The pause between two calls.
        details: A function whose result is added to the failure, such as the log of a process.
        processes: `Popen` objects that must keep running. The wait fails as soon as one of them exits.

    Raises:
        WaitFailed: If the condition is still false after the timeout, or a process has exited.
    """
    __tracebackhide__ = True
    deadline = time.monotonic() + timeout_s
    while True:
        is_last_call = time.monotonic() >= deadline  # Read first, so that a stall cannot fail a stale result.
        if value := condition():
            return value
        for process in processes:
            if (code := process.poll()) is not None:
                raise _failure(f"A process exited with code {code} while", condition, what, value, details)
        if is_last_call:
            raise _failure(f"Timed out after {timeout_s:g} s", condition, what, value, details)
        time.sleep(interval_s)


async def until(condition, what=None, *, timeout_s=DEFAULT_TIMEOUT_S, interval_s=0.001, details=None):
    """Wait like `wait_until`, on the clock of the running loop, which is virtual in a simulation.

    `condition` may be a coroutine function. With `interval_s=0`, it is called in every turn of the loop, which a test
    needs in order to observe a short-lived state.
    """
    __tracebackhide__ = True
    loop = asyncio.get_running_loop()
    deadline = loop.time() + timeout_s
    while True:
        is_last_call = loop.time() >= deadline
        value = condition()
        if inspect.iscoroutine(value):
            value = await value
        if value:
            return value
        if is_last_call:
            raise _failure(f"Timed out after {timeout_s:g} s", condition, what, value, details)
        await asyncio.sleep(interval_s)


def _failure(cause, condition, what, value, details):
    message = f"{cause} waiting until {what or _source_of(condition)}. Last value: {value!r}"
    return WaitFailed(f"{message}\n{details()}" if details else message)


def _source_of(condition):
    try:
        return f"`{inspect.getsource(condition).strip()}`"
    except (OSError, TypeError):  # A built-in or a partial has no source.
        return repr(condition)
