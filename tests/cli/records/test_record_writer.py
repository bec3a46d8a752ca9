"""Tests of the bytes that the writer of records produces, and of terminals and full disks.

`tests/sim/test_record_output.py` has the model of a pipe.
"""

from __future__ import annotations

import asyncio
import errno
import io
import signal
import threading
from itertools import product

import click
import pytest

from blumfeld.cli.common import repeated_signals
from blumfeld.cli.records import record_writer
from blumfeld.cli.records.output_sinks import Sink, sink_for
from blumfeld.cli.records.record_writer import GaveWay, OutputEncoder, RecordWriter, WriteFailed
from blumfeld.env.printable import EscapingStream

TEXTS = ("", "tea\n", "é😀\u202e\x1b[0m\r\x00", "\udcff")
DATA = (b"", b"tea\n", b"\xff\x1b[0m", "é😀".encode())


@pytest.mark.parametrize(("encoding", "is_terminal"), list(product(["utf-8", "latin-1", "ascii"], [False, True])))
def test_records_are_encoded_as_click_prints_them(monkeypatch, encoding: str, is_terminal: bool) -> None:
    for record in (*TEXTS, *DATA):
        if encoding == "ascii" and is_terminal and record == "\udcff":
            continue  # only an argument that is not UTF-8 has such a character, and click prints "?" for it
        output = io.BytesIO()
        stream = io.TextIOWrapper(output, encoding, "backslashreplace")
        stream = EscapingStream(stream) if is_terminal else stream
        monkeypatch.setattr("sys.stdout", stream)
        click.echo(record, nl=False, color=True)
        encoder = OutputEncoder(stream)
        assert (encoder.text(record) if isinstance(record, str) else encoder.binary(record)) == output.getvalue()


class Unseekable(io.BytesIO):
    def seekable(self) -> bool:
        return False


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-32"])
@pytest.mark.parametrize(("kind", "header"), [(io.BytesIO, b""), (io.BytesIO, b"id\n"), (Unseekable, b"")])
def test_a_byte_order_mark_stands_where_python_writes_it(encoding, kind, header):
    output = kind()
    output.write(header)
    stream = io.TextIOWrapper(output, encoding, write_through=True)
    encoded = OutputEncoder(stream).text("tea")
    stream.write("tea")
    assert header + encoded == output.getvalue()


async def test_records_follow_the_text_that_was_printed_before(monkeypatch):
    output = io.BytesIO()
    monkeypatch.setattr("sys.stdout", io.TextIOWrapper(output))
    print("id", end=",")
    await RecordWriter().write([b"tea"])
    assert output.getvalue() == b"id,tea"


class Disk(io.BytesIO):
    def __init__(self, free: int) -> None:
        super().__init__()
        self._free = free

    def write(self, data) -> int:
        if self.tell() == self._free:
            raise OSError(errno.ENOSPC, "No space left on device")
        return super().write(data[: self._free - self.tell()])


@pytest.mark.parametrize("free", range(8))
async def test_a_full_disk_leaves_only_whole_records_counted(free: int) -> None:
    writer = RecordWriter(Sink(Disk(free)))
    with pytest.raises(WriteFailed, match=r"No space left.*Free some space") as failure:
        await writer.write([b"tea\n", b"jam\n"])
    assert (writer.written, "inside a record" in str(failure.value)) == (free // 4, free % 4 != 0)


class PausedTerminal(io.BytesIO):
    def __init__(self) -> None:
        super().__init__()
        self.is_blocked, self.resume = threading.Event(), threading.Event()

    def isatty(self) -> bool:
        return True

    def write(self, data) -> int:
        if self.tell():
            self.is_blocked.set()
            assert self.resume.wait(60)
        return super().write(data)


@pytest.mark.parametrize("resumes", [False, True])
async def test_a_stop_waits_for_the_record_that_a_terminal_is_taking(monkeypatch, resumes: bool) -> None:
    monkeypatch.setattr(record_writer, "FINISH_RECORD_S", 60 if resumes else 0)
    terminal = PausedTerminal()
    writer = RecordWriter(sink_for(terminal))
    writing = asyncio.create_task(writer.write([b"a", b"", b"b", b"c"]))
    await asyncio.to_thread(terminal.is_blocked.wait)
    writing.cancel()
    await asyncio.sleep(0)  # the writer receives the cancellation
    if resumes:
        terminal.resume.set()
    with pytest.raises(asyncio.CancelledError):
        await writing
    expected = (3, False, b"ab") if resumes else (2, True, b"a")
    assert (writer.written, writer.is_cut, terminal.getvalue()) == expected
    terminal.resume.set()


async def test_a_thread_gives_way_after_the_record_that_it_is_writing():
    terminal = PausedTerminal()
    writer = RecordWriter(sink_for(terminal))
    writing = asyncio.create_task(writer.write([b"a", b"b", b"c"]))
    await asyncio.to_thread(terminal.is_blocked.wait)
    writer.give_way(True)
    for _ in range(5):  # the writer receives the request
        await asyncio.sleep(0)
    terminal.resume.set()
    with pytest.raises(GaveWay):
        await writing
    with pytest.raises(GaveWay):
        await writer.write([b"d"])
    writer.give_way(False)
    await writer.write([b"e"])
    assert (writer.written, writer.is_cut, writer.cancelled_at, terminal.getvalue()) == (3, False, None, b"abe")


def test_a_signal_that_is_repeated_at_once_counts_once(monkeypatch) -> None:
    now, received = 0.0, []
    monkeypatch.setattr(repeated_signals.time, "monotonic", lambda: now)
    previous = signal.signal(signal.SIGINT, lambda *_: received.append(now))
    try:
        with repeated_signals.ignoring_repeats(signal.SIGINT):
            for now in (1.0, 1.1, 1.2, 1.25):  # noqa: B007  the clock reads it
                signal.raise_signal(signal.SIGINT)
        signal.raise_signal(signal.SIGINT)
    finally:
        signal.signal(signal.SIGINT, previous)
    assert received == [1.0, 1.25, 1.25]
