"""Tests for `RealThreads`."""

from __future__ import annotations

import sys
import time

import pytest

from blumfeld.env.threads import RealThreads


@pytest.mark.skipif(sys.platform != "linux", reason="other systems do not say it of a thread")
def test_a_thread_that_waits_is_counted() -> None:
    threads = RealThreads()
    before = threads.waits()
    time.sleep(0.001)
    assert threads.waits() > before
