"""Tests for `RealThreads`."""

from __future__ import annotations

import resource
import time

import pytest

from blumfeld.env.threads import RealThreads


@pytest.mark.skipif(not hasattr(resource, "RUSAGE_THREAD"), reason="requires per-thread resource usage (Linux)")
def test_blocking_increments_the_wait_count() -> None:
    threads = RealThreads()
    before = threads.voluntary_switches()
    time.sleep(0.001)
    assert threads.voluntary_switches() > before
