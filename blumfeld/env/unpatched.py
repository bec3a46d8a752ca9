"""The clocks, sleep, HTTP client and file system for code that also runs in the process of a user's tests.

A test's mocks must not change what the test kit does, and the test kit's calls must not count as calls of a mock.
Sockets are not covered: a suite that blocks them must allow the loopback address.
"""

from __future__ import annotations

import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    real_time = time
else:
    real_time = time.__spec__.loader.create_module(time.__spec__)
    """A private copy of the `time` module, which freezegun and `unittest.mock` do not patch."""
    time.__spec__.loader.exec_module(real_time)


def wall_time() -> float:
    """Return the seconds since the Unix epoch. time-machine patches the C function, and so also `real_time.time`."""
    escape_hatch = getattr(sys.modules.get("time_machine"), "escape_hatch", None)
    if escape_hatch is not None and escape_hatch.is_travelling():
        return float(escape_hatch.time.time())
    return real_time.time()


def sleep(seconds: float) -> None:
    """Block the calling thread. Unlike `real_time.sleep`, this lets other greenlets run under gevent."""
    threading.Event().wait(seconds)


@contextmanager
def real_files() -> Iterator[None]:
    """Pause pyfakefs, if it is active, for a block or a decorated function.

    pyfakefs also replaces the functions that `subprocess`, `tempfile` and `shutil` call, so private copies of the file
    functions would not be enough. The pause applies to all threads, so the block must not call the test's code.
    """
    module = sys.modules.get("pyfakefs.fake_filesystem_unittest")
    patcher = getattr(getattr(module, "Patcher", None), "PATCHER", None)
    if patcher is None or not patcher._patching:
        yield
        return
    patcher.pause()
    try:
        yield
    finally:
        patcher.resume()


@cache
@real_files()
def http_client() -> Any:
    """Return a private copy of the `http.client` module, whose classes VCR.py and pook do not patch."""
    from importlib.util import find_spec, module_from_spec

    spec = find_spec("http.client")
    assert spec is not None
    assert spec.loader is not None
    module = module_from_spec(spec)
    spec.loader.exec_module(module)
    return module
