"""Patch the standard library's time and randomness while a simulation runs.

This covers `time`, `datetime`, `random` and `os.urandom`, and therefore also `uuid` and `secrets`. The originals are
restored afterwards. Other threads of the test process keep the real clocks and the real `os.urandom`.
"""

from __future__ import annotations

import ctypes
import gc
import os
import random
import sys
import threading
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, date, datetime, tzinfo
from functools import wraps
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from blumfeld.testing.simulation.universe import Universe

_AIOKAFKA_RECORDS = "aiokafka.producer.message_accumulator"
_INITIAL_UUID_STATE = {
    # Versions 1, 6 and 7 never go back behind their last timestamp, which may be real or from another simulation.
    "_last_timestamp": None,
    "_last_timestamp_v6": None,
    "_last_timestamp_v7": None,
    "_last_counter_v7": 0,
    "_generate_time_safe": None,  # libuuid reads the real clock
    "_node": 0x02_00_00_00_00_01,  # a locally administered MAC address, the same on every machine
}


class StdlibPatches:
    """One simulation's replacements for the standard library's time and randomness."""

    def __init__(self, universe: Universe) -> None:
        self._universe = universe
        self._random = random.Random(f"library {universe.seed}")  # noqa: S311  deterministic by design
        self._state = self._random.getstate()
        self._uuid_state = dict(_INITIAL_UUID_STATE)
        self._thread = 0
        self._builder: Any = None

    @contextmanager
    def applied(self) -> Iterator[None]:
        """Give the calling thread simulated time and seeded randomness for the duration of the block."""
        self._thread = threading.get_ident()
        replaced = self._replacements()
        outer = random.getstate()
        random.setstate(self._state)
        self._swap_uuid_state()
        _replace(replaced)
        self.patch_aiokafka()
        try:
            with (
                _patched_methods(datetime, {"now": _now, "utcnow": _utcnow}),
                _patched_methods(date, {"today": _today}),
            ):
                yield
        finally:
            if self._builder is not None:
                self._builder.append = self._builder.append.__wrapped__
                self._builder = None
            _replace([(simulated, real) for real, simulated in replaced])
            self._state = random.getstate()
            random.setstate(outer)
            self._swap_uuid_state()

    def _swap_uuid_state(self) -> None:
        """Exchange the variables of the `uuid` module with this simulation's copies."""
        saved, active = self._uuid_state, vars(uuid)
        for name in saved.keys() & active.keys():
            saved[name], active[name] = active[name], saved[name]

    def patch_aiokafka(self) -> None:
        """Patch aiokafka to use simulated record timestamps, because its compiled code reads the system clock."""
        if self._builder is not None or _AIOKAFKA_RECORDS not in sys.modules:
            return
        self._builder = builder = sys.modules[_AIOKAFKA_RECORDS].BatchBuilder
        append = builder.append

        @wraps(append)
        def append_now(batch: Any, *, timestamp: int | None, **record: Any) -> Any:
            return append(batch, timestamp=int(time.time() * 1000) if timestamp is None else timestamp, **record)

        builder.append = append_now

    def _replacements(self) -> list[tuple[Any, Any]]:
        """Return pairs of a real `time` or `os` function and its simulated replacement."""
        universe, rng = self._universe, self._random

        def wall() -> float:
            current = universe.current
            return (universe.clock if current is None else current.host.clock).time()

        def monotonic() -> float:
            return universe.now + universe.spent

        def sleep(seconds: float) -> None:
            if seconds < 0:
                raise ValueError("sleep length must be non-negative")
            universe.spent += seconds

        def nanoseconds(clock: Callable[[], float]) -> Callable[[], int]:
            return lambda: int(clock() * 1e9)

        simulated: list[tuple[Callable[..., Any], Callable[..., Any]]] = [
            (time.time, wall),
            (time.time_ns, nanoseconds(wall)),
            (time.monotonic, monotonic),
            (time.monotonic_ns, nanoseconds(monotonic)),
            (time.perf_counter, monotonic),
            (time.perf_counter_ns, nanoseconds(monotonic)),
            (time.sleep, sleep),
            (os.urandom, rng.randbytes),
        ]
        return [(real, self._for_this_thread(real, replacement)) for real, replacement in simulated]

    def _for_this_thread(self, real: Callable[..., Any], simulated: Callable[..., Any]) -> Callable[..., Any]:
        """Return a function that calls `simulated` on the simulation's thread and `real` on all other threads."""
        thread, current_thread = self._thread, threading.get_ident

        @wraps(real)
        def dispatch(*arguments: Any) -> Any:
            return simulated(*arguments) if current_thread() == thread else real(*arguments)

        return dispatch


def _now(cls: type[datetime], tz: tzinfo | None = None) -> datetime:
    return cls.fromtimestamp(time.time(), tz)


def _utcnow(cls: type[datetime]) -> datetime:
    return cls.fromtimestamp(time.time(), UTC).replace(tzinfo=None)


def _today(cls: type[date]) -> date:
    return cls.fromtimestamp(time.time())


def _replace(pairs: list[tuple[Any, Any]]) -> None:
    """Replace functions in all imported modules. Each pair holds a function and its replacement."""
    new = {id(old): (old, replacement) for old, replacement in pairs}
    for module in list(sys.modules.values()):
        names = getattr(module, "__dict__", None)
        if type(names) is not dict or names is globals():
            continue
        if not new.keys().isdisjoint(map(id, list(names.values()))):  # skips most modules without a loop in Python
            for name, value in list(names.items()):
                if id(value) in new:
                    names[name] = new[id(value)][1]


@contextmanager
def _patched_methods(target: type, simulated: dict[str, Callable[..., Any]]) -> Iterator[None]:
    """Temporarily replace class methods of a C type in place.

    Substituting a subclass would break type comparisons and pickling.
    """
    attributes: dict[str, Any] = gc.get_referents(target.__dict__)[0]
    real = {name: attributes[name] for name in simulated}
    attributes.update({name: classmethod(method) for name, method in simulated.items()})
    ctypes.pythonapi.PyType_Modified(ctypes.py_object(target))
    try:
        yield
    finally:
        attributes.update(real)
        ctypes.pythonapi.PyType_Modified(ctypes.py_object(target))
