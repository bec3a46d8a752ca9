"""A program's output is kept in bounded memory, and is safe to print."""

import os
import random
import threading
from io import BytesIO
from types import SimpleNamespace

import pytest

from blumfeld.testing.helpers import polling
from blumfeld.testing.services import output as output_module
from blumfeld.testing.services.output import Output


def output_of(data, echo=None):
    output = Output(echo)
    output.read_from(BytesIO(data))
    return output


def test_the_text_from_any_position_is_the_end_of_what_was_written(monkeypatch):
    monkeypatch.setattr("blumfeld.testing.services.output.MAX_BYTES", 16)
    rng, echo, written = random.Random(0), BytesIO(), ""
    output = Output(echo)
    for size in [0, 1, 14, 1, 1, 40, 3]:
        written += (text := "".join(rng.choices("abc\n", k=size)))
        output.read_from(pipe := BytesIO(text.encode()))
        assert (pipe.closed, output.end, echo.getvalue().decode()) == (True, len(written), written)
        assert all(output.text(start) == written[start:][-16:] for start in range(len(written) + 1))


def test_four_mebibytes_are_kept_also_if_the_terminal_is_closed():
    (echo := BytesIO()).close()
    assert len(output_of(bytes(5 << 20), echo).text()) == 4 << 20


@pytest.mark.parametrize(
    ("data", "lines"),
    [
        (b"a\r\nb\n\n", ["a", "b"]),
        (b"a\nb\nc", ["…", "b", "c"]),
        (b"\x1b[1;31ma\x1b[0m\tb\xff", ["a   b\ufffd"]),
        (b"a" * 500 + b"\n" + b"b" * 500 + b"c", ["a" * 500, "b" * 250 + "…" + "b" * 249 + "c"]),
    ],
    ids=["blank", "many", "colour", "long"],
)
def test_last_lines(data, lines):
    assert output_of(data).last_lines(0, 2) == lines


@pytest.mark.parametrize("heading", ["Exception in thread A:", "Task exception was never retrieved"])
def test_a_background_error_is_reported_once_with_its_cause(heading):
    output = output_of(f"{heading}\nTraceback:\n  File a\n\tat b\nKeyError: 1\nready\n".encode())
    assert output.take_background_error() == [heading, "KeyError: 1"]
    assert output.take_background_error() == []


@pytest.fixture
def clock(monkeypatch):
    """A fake clock for `poll`, which calls `on_sleep` whenever it advances."""
    clock = SimpleNamespace(now_s=0.0, on_sleep=lambda: None)

    def sleep(seconds):
        clock.now_s += seconds
        clock.on_sleep()

    monkeypatch.setattr(polling, "real_time", SimpleNamespace(monotonic=lambda: clock.now_s))
    monkeypatch.setattr(polling, "sleep", sleep)
    return clock


def test_a_slow_scan_is_no_pause(clock):
    is_scanning, may_continue, found = threading.Event(), threading.Event(), []

    def on_error(entry):
        is_scanning.set()
        may_continue.wait()
        found.append(entry.text)

    def finish_after_a_second():
        if clock.now_s > 1:
            may_continue.set()
            reader.join()

    output = Output(on_error=on_error)
    reader = threading.Thread(target=output.read_from, args=[BytesIO(b"ERROR a\nERROR b\n")], daemon=True)
    reader.start()
    is_scanning.wait()
    clock.on_sleep = finish_after_a_second
    output.settle()
    assert found == ["ERROR a", "ERROR b"]


@pytest.mark.parametrize(("text", "limit_s"), [(b"", 0.03), (b"INFO billed\n", 0.15)], ids=["silent", "endless"])
def test_settling_is_brief(clock, text, limit_s):
    output = Output(on_error=print)
    clock.on_sleep = lambda: output.read_from(BytesIO(text))
    output.settle()
    assert clock.now_s < limit_s


def test_bytes_that_the_reader_has_not_taken_yet_are_no_pause(clock, monkeypatch):
    is_waiting, may_read, is_scanned = threading.Event(), threading.Event(), threading.Event()
    is_readable = output_module.is_readable

    def is_readable_late(pipe, *, wait):
        if wait:
            is_waiting.set()
            may_read.wait()
        return is_readable(pipe, wait=wait)

    def read_after_a_second():
        if clock.now_s > 1:
            may_read.set()
            is_scanned.wait()

    monkeypatch.setattr(output_module, "is_readable", is_readable_late)
    output, (read_end, write_end) = Output(on_error=lambda _: is_scanned.set()), os.pipe()
    with open(read_end, "rb") as pipe, open(write_end, "wb", buffering=0) as program:
        reader = threading.Thread(target=output.read_from, args=[pipe], daemon=True)
        reader.start()
        is_waiting.wait()
        assert not is_readable(pipe, wait=False)
        program.write(b"ERROR a\n")
        clock.on_sleep = read_after_a_second
        output.settle()
        was_scanned = is_scanned.is_set()
        may_read.set()
        program.close()
        reader.join()
    assert was_scanned
