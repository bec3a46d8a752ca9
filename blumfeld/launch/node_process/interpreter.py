"""Garbage collector and thread switching settings for a broker process.

The collector is disabled during startup, and afterwards ignores the objects that exist by then. Startup creates about
35,000 long-lived objects (modules, classes, tables and metadata). Scanning them repeatedly would take a tenth of the
startup time and cause needless pauses later. Requests are freed by reference counting, so a broker under load creates
little cyclic garbage.

The event loop shares the GIL with CPU-bound threads (compaction, recovery and timestamp lookups). A short switch
interval returns the GIL to the loop within 0.1 ms instead of Python's default of 5 ms.
"""

from __future__ import annotations

import gc
import sys

SWITCH_INTERVAL_S = 0.0001
"""The time that a thread waits for the GIL before it forces a switch."""

GEN0_THRESHOLD = 1_000
"""The net number of allocations that triggers a generation 0 collection."""
GEN1_THRESHOLD = 1
"""The number of generation 0 collections per generation 1 collection.

A surviving object is scanned twice regardless, so frequent collections only shorten the pauses. A metadata burst or a
large group creates many survivors, and scanning 10,000 at once takes at least 2 ms.
"""
GEN2_THRESHOLD = 600
"""The number of generation 1 collections per full collection, which is far more expensive."""


def shorten_switch_interval() -> None:
    """Shorten the GIL switch interval, so that no thread blocks another for long."""
    sys.setswitchinterval(SWITCH_INTERVAL_S)


def prepare() -> None:
    """Disable garbage collection until `resume` is called, and shorten the GIL switch interval."""
    gc.disable()
    shorten_switch_interval()


def resume() -> None:
    """Re-enable garbage collection after startup, and exclude all existing objects from future scans."""
    gc.freeze()
    gc.set_threshold(GEN0_THRESHOLD, GEN1_THRESHOLD, GEN2_THRESHOLD)
    gc.enable()
