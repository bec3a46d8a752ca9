"""What real pipes, sockets and terminals take from the sink that writes to them on Linux."""

from __future__ import annotations

import asyncio
import os
import socket
import sys
from contextlib import ExitStack, suppress
from functools import partial
from random import Random
from types import SimpleNamespace

import pytest

from blumfeld.cli.records import output_sinks
from blumfeld.cli.records.output_sinks import Progress, sink_for
from blumfeld.cli.records.record_writer import GaveWay, RecordWriter

if sys.platform != "linux" or not hasattr(os, "splice"):
    pytest.skip("needs Linux, with its own calls", allow_module_level=True)

import fcntl
import struct
import termios
import tty

from blumfeld.env.platform import linux_output


@pytest.fixture
def connect():
    """Return a function that opens an output, and returns its reading descriptor and its writing file."""

    def open_ends(kind):
        if kind == "terminal":
            reading, writing = os.openpty()
            tty.setraw(writing)
        elif kind == "socket":
            reading, writing = (end.detach() for end in socket.socketpair())
        elif kind == "tcp":
            with socket.create_server(("127.0.0.1", 0)) as listener:
                client = socket.create_connection(listener.getsockname())
                client.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 100_000)
                reading, writing = listener.accept()[0].detach(), client.detach()
        else:
            reading, writing = os.pipe()
            if kind == "large pipe":
                fcntl.fcntl(writing, linux_output.F_SETPIPE_SZ, 4 * linux_output.DEFAULT_PIPE_BYTES)
        os.set_blocking(reading, False)
        stack.callback(os.close, reading)
        return reading, stack.enter_context(os.fdopen(writing, "wb", buffering=0))

    with ExitStack() as stack:
        yield open_ends


def fill(sink, records):
    """Write until the sink would wait, and return the progress."""
    progress = Progress(records)
    while not progress.is_done and sink._try_write(progress):
        pass
    return progress


@pytest.mark.parametrize("kind", ["pipe", "socket", "terminal"])
async def test_one_call_writes_all_records_and_leaves_the_inherited_descriptor_blocking(connect, kind):
    _, output = connect(kind)
    progress = Progress([b"x" * 99 + b"\n"] * (20 if kind == "terminal" else 560))
    await sink_for(output).write(progress)
    assert progress.is_done
    assert os.get_blocking(output.fileno())


@pytest.mark.parametrize("kind", ["pipe", "socket"])
@pytest.mark.parametrize("size", [200, 1400, 2049, 2500, 4097, 10_000, 28_000])
@pytest.mark.parametrize("records_per_write", [1, 3])
def test_56_kb_fit_without_a_reader(connect, kind, size, records_per_write):
    sink = sink_for(connect(kind)[1])
    count = 56_000 // size if kind == "pipe" else 20_000 // size  # a socket spends up to 1 KB more on each write
    for first in range(0, count, records_per_write):
        assert fill(sink, [bytes(size)] * min(records_per_write, count - first)).is_done


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "longest"), [("pipe", 65_536), ("large pipe", 4096), ("socket", 65_536), ("tcp", 20_000)]
)
def test_no_write_ends_inside_a_record(connect, kind, longest):
    reading, output = connect(kind)
    sinks, random, waits = [sink_for(output), sink_for(output)], Random(0), 0
    for _ in range(2000):
        size = min(random.choice([1, 100, 2049, 4096, 4097, random.randint(1, longest)]), longest)
        progress = fill(random.choice(sinks), [bytes(size)] * random.choice([1, 1, 1, 30]))
        assert not progress.is_inside_record
        if not progress.is_done:
            waits += 1
            with suppress(BlockingIOError):
                os.read(reading, random.choice([1, 4095, 10_000, 1 << 20]))
    assert waits


def test_a_pipe_holds_no_more_than_its_size_and_gets_that_size_back(connect):
    reading, output = connect("pipe")
    sink, size = sink_for(output), linux_output.DEFAULT_PIPE_BYTES
    while fill(sink, [bytes(2500)]).is_done:
        pass
    assert len(os.read(reading, 2 * size)) == size - size % 2500
    fill(sink, [bytes(2500)])
    assert fcntl.fcntl(output, linux_output.F_GETPIPE_SZ) == size


def test_another_program_cannot_keep_a_doubled_pipe_for_itself(connect):
    reading, output = connect("pipe")
    sink = sink_for(output)
    while fill(sink, [bytes(2500)]).is_done:
        pass
    os.set_blocking(output.fileno(), False)
    while output.write(bytes(4096)):
        pass
    os.read(reading, 2 * linux_output.PAGE_BYTES)
    assert fill(sink, [bytes(2500)]).is_done


def test_long_records_fill_most_of_a_unix_socket(connect):
    _, output = connect("socket")
    with socket.fromfd(output.fileno(), socket.AF_UNIX, socket.SOCK_STREAM) as connection:
        size = connection.getsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF)
    assert fill(sink_for(output), [bytes(size * 9 // 40)] * 4).is_done


def test_a_pipe_that_cannot_be_doubled_gets_short_records_whole(connect, monkeypatch):
    monkeypatch.setattr(linux_output.Pipe, "_resize", lambda *_: False)
    sink = sink_for(connect("pipe")[1])
    for _ in range(7):
        assert fill(sink, [bytes(2049)]).is_done
    assert fill(sink, [bytes(2500)] * 30).sent == 0  # the sink looks at the room again
    progress = fill(sink, [bytes(2500)] * 30)
    assert progress.sent
    assert not progress.is_inside_record


async def test_a_record_that_waits_for_room_finds_the_pipe_closed():
    reading, writing = os.pipe()
    with open(writing, "wb") as output:
        sink = sink_for(output)
        fill(sink, [bytes(linux_output.DEFAULT_PIPE_BYTES - 10)])
        os.close(reading)
        with pytest.raises(BrokenPipeError):
            await RecordWriter(sink).write([bytes(100)])


@pytest.fixture(autouse=True)
def python_built_with_old_headers(monkeypatch):
    for name in ("F_GETPIPE_SZ", "F_SETPIPE_SZ"):
        monkeypatch.delattr(fcntl, name, raising=False)


def lock_as_another_command(output, lock_type):  # unlike a POSIX lock, this kind also conflicts within a process
    fcntl.fcntl(output, getattr(fcntl, "F_OFD_SETLK", 37), struct.pack("hhqqi4x", lock_type, 0, 0, 0, 0))


@pytest.fixture
def clock(monkeypatch):
    """The sinks' clock, which only moves when a test changes `now`."""
    clock = SimpleNamespace(now=0, monotonic=lambda: clock.now)
    monkeypatch.setattr(output_sinks, "time", clock)
    return clock


@pytest.mark.parametrize("kind", ["pipe", "socket"])
def test_a_paused_command_loses_its_turn_until_it_continues(connect, clock, kind):
    _, output = connect(kind)
    sink = sink_for(output)
    for _ in range(2):
        lock_as_another_command(output, fcntl.F_WRLCK)
        assert fill(sink, [b"tea\n"]).sent == 0
        clock.now += output_sinks.IDLE_TURN_S
        assert fill(sink, [b"tea\n"]).is_done
        assert fill(sink, [b"tea\n"]).is_done
        lock_as_another_command(output, fcntl.F_UNLCK)
        assert fill(sink, [b"tea\n"]).is_done


@pytest.mark.parametrize("obstacle", ["full pipe", "no room for the record", "another command's turn"])
async def test_a_sink_sleeps_only_if_no_event_reports_its_turn_and_ever_longer(connect, clock, monkeypatch, obstacle):
    reading, output = connect("pipe")
    sink, progress, waits = sink_for(output), Progress([bytes(linux_output.DEFAULT_PIPE_BYTES // 2)]), []
    if obstacle == "another command's turn":
        lock_as_another_command(output, fcntl.F_WRLCK)
    else:
        output.write(bytes(linux_output.DEFAULT_PIPE_BYTES * (4 if obstacle == "full pipe" else 3) // 4))

    async def wait(seconds="for the event"):
        waits.append(seconds)
        if len(waits) == 12:
            lock_as_another_command(output, fcntl.F_UNLCK)
            with suppress(BlockingIOError):
                os.read(reading, 1 << 20)

    monkeypatch.setattr(output_sinks, "_pause", wait)
    monkeypatch.setattr(sink, "_wait_until_writable", wait)
    await sink.write(progress)
    pauses = [min(output_sinks.FIRST_PAUSE_S * 2**count, output_sinks.MAX_PAUSE_S) for count in range(12)]
    assert (progress.is_done, waits) == (True, ["for the event"] * 12 if obstacle == "full pipe" else pauses)


def test_a_command_that_waits_for_the_reader_keeps_its_turn(connect, clock):
    reading, output = connect("pipe")
    sink = sink_for(output)
    lock_as_another_command(output, fcntl.F_WRLCK)
    assert fill(sink, [b"tea\n"]).sent == 0
    output.write(bytes(linux_output.DEFAULT_PIPE_BYTES))
    assert fill(sink, [b"tea\n"]).sent == 0
    clock.now += 60
    os.read(reading, 1 << 20)
    assert fill(sink, [b"tea\n"]).sent == 0


def test_commands_take_turns_and_keep_theirs_inside_a_record(connect):
    reading, output = connect("pipe")
    sink, other_command = sink_for(output), partial(lock_as_another_command, output)
    other_command(fcntl.F_WRLCK)
    assert fill(sink, [b"tea\n"]).sent == 0
    other_command(fcntl.F_UNLCK)
    progress = fill(sink, [bytes(linux_output.DEFAULT_PIPE_BYTES + 1)])
    with pytest.raises(BlockingIOError):
        other_command(fcntl.F_WRLCK)
    os.read(reading, 1 << 20)
    assert sink._try_write(progress)
    other_command(fcntl.F_WRLCK)


async def test_a_slow_terminal_gets_every_byte(connect):
    reading, output = connect("terminal")
    records, received = [b"%05d" % number * 20 + b"\n" for number in range(2000)], bytearray()
    loop = asyncio.get_running_loop()
    complete = asyncio.Event()

    def read():
        received.extend(os.read(reading, 4096))
        if len(received) == 101 * len(records):
            complete.set()

    loop.add_reader(reading, read)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(output_sinks, "SLICE_MS", 0)  # the reader shares the event loop
        await RecordWriter(sink_for(output)).write(records)
    await complete.wait()
    loop.remove_reader(reading)
    assert received == b"".join(records)


async def read_exactly(descriptor, size):
    os.set_blocking(descriptor, True)
    received = b""
    while len(received) < size:
        received += await asyncio.to_thread(os.read, descriptor, size - len(received))
    return received


async def test_another_program_cannot_write_inside_a_line_on_a_terminal_that_is_behind(connect):
    reading, output = connect("terminal")
    record, other_line = b"x" * 200_000 + b"\n", b"other\n"
    writing = asyncio.create_task(RecordWriter(sink_for(output)).write([record]))
    received = await read_exactly(reading, 1)
    other_program = asyncio.create_task(asyncio.to_thread(output.write, other_line))
    received += await read_exactly(reading, len(record + other_line) - 1)
    await asyncio.gather(writing, other_program)
    assert received.index(other_line) == len(record)


@pytest.mark.parametrize("event", ["rebalance", "signal"])
async def test_no_record_is_started_on_a_paused_terminal(connect, event):
    reading, output = connect("terminal")
    writer = RecordWriter(sink_for(output))
    termios.tcflow(output, termios.TCOOFF)  # as Ctrl-S does
    writing = asyncio.create_task(writer.write([b"tea\n"]))
    await asyncio.sleep(0)
    if event == "rebalance":
        writer.give_way(True)
    else:
        writing.cancel()
    with pytest.raises(GaveWay if event == "rebalance" else asyncio.CancelledError):
        await asyncio.wait_for(writing, 30)
    assert (writer.written, writer.is_cut) == (0, False)
    writer.give_way(False)
    asyncio.get_running_loop().call_soon(termios.tcflow, output, termios.TCOON)
    await writer.write([b"jam\n"])
    assert await read_exactly(reading, 4) == b"jam\n"


async def test_a_terminal_that_another_program_is_writing_to_does_not_count_as_stalled(connect):
    reading, output = connect("terminal")
    other_program = asyncio.create_task(asyncio.to_thread(output.write, bytes(200_000)))
    await read_exactly(reading, 1)
    is_stalled = linux_output.open_terminal(output.fileno()).is_stalled()
    await read_exactly(reading, 199_999)
    await other_program
    assert not is_stalled


@pytest.mark.parametrize(("kind", "expected"), [("pipe", "PipeSink"), ("terminal", "ThreadSink")])
def test_an_output_that_cannot_be_opened_again_is_written_as_inherited(connect, monkeypatch, kind, expected):
    def refuse(_):
        raise PermissionError

    monkeypatch.setattr(linux_output, "_reopen", refuse)
    assert type(sink_for(connect(kind)[1])).__name__ == expected


def test_the_master_of_a_terminal_and_a_datagram_socket_are_not_opened_again(connect):
    master, _ = connect("terminal")  # opening it would create another terminal
    own, peer = socket.socketpair(type=socket.SOCK_DGRAM)
    with own, peer:
        assert (linux_output.open_terminal(master), linux_output.open_output(own.fileno())) == (None, None)
