"""Tests how `blumfeld produce` waits for standard input."""

import asyncio
import os
import sys
from unittest.mock import Mock

import pytest

from blumfeld.cli.records import record_input
from tests.helpers.waiting import until


@pytest.mark.skipif(sys.platform == "win32", reason="Windows reads in a thread")
async def test_the_end_of_a_pipe_is_found_although_the_event_loop_does_not_report_it(monkeypatch):
    monkeypatch.setattr(asyncio.get_running_loop(), "add_reader", Mock())
    monkeypatch.setattr(record_input, "END_CHECK_INTERVAL_S", 0)
    monkeypatch.setattr(record_input, "select", checks := Mock(wraps=record_input.select))
    source, sink = os.pipe()
    os.set_blocking(source, False)  # an early read fails instead of blocking the test
    monkeypatch.setattr(sys, "stdin", Mock(fileno=lambda: source))
    lines = Mock(feed=lambda data: [data], end=lambda: [b"the end"])
    chunks = record_input.read_input(Mock(arguments=(), quiet=True), lines)
    os.write(sink, b"one")
    assert await anext(chunks) == [b"one"]

    checks.reset_mock()
    reading = asyncio.ensure_future(anext(chunks))
    await until(lambda: reading.done() or checks.select.call_count >= 2)
    assert not reading.done()

    os.close(sink)
    assert await reading == [b"the end"]
    await chunks.aclose()
    os.close(source)
