"""Compares the broker's CPU time per request with that of the bare system calls.

Run it with `python -m bench overhead` (Linux only). One connection sends requests one at a time. The baseline is a loop
that reads each request, writes its records to a file or sends them from one, and responds with as many bytes as the
broker did. The difference is the broker's own overhead.
"""

from __future__ import annotations

import argparse
import os
import select
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from bench import load, neighbour_workloads
from bench.peers.ours import BlumfeldPeer
from bench.raw import Raw
from blumfeld.protocol.frame import encode_request
from blumfeld.protocol.messages.fetch import FetchRequest
from blumfeld.protocol.messages.find_coordinator import FindCoordinatorRequest
from blumfeld.protocol.messages.heartbeat import HeartbeatRequest
from blumfeld.protocol.messages.produce import ProduceRequest
from blumfeld.protocol.records import Record, build_batch
from blumfeld.protocol.schema import Request

MIB = 1 << 20
REPEATS = 3
SMALL, LARGE = "small-batches", "large-batches"
"""The topic names. Data from large writes stays in large page cache folios, which are cheaper to send."""
_TICK_US = 1e6 / os.sysconf("SC_CLK_TCK")


class Cost(NamedTuple):
    """Microseconds of CPU time per request."""

    user: float
    kernel: float

    def __str__(self) -> str:
        return f"{self.user + self.kernel:.0f} ({self.user:.0f} + {self.kernel:.0f})"


class Exchange(NamedTuple):
    """A request, how many times it is sent, and the number of record bytes that it carries."""

    name: str
    request: Request
    version: int
    count: int
    record_bytes: int = 0
    pause_s: float = 0.0
    """The delay between requests, during which the CPU caches go cold."""

    @property
    def frame(self) -> bytes:
        return b"".join(map(bytes, encode_request(type(self.request).KEY, self.version, 1, "bench", self.request)))


def produce(name: str, size: int, records: int, count: int) -> Exchange:
    """Return a Produce exchange with a batch of `records` records of `size` bytes."""
    batch = build_batch([Record(n, 0, None, b"x" * size) for n in range(records)])
    data = ProduceRequest.Topic.Partition(index=0, records=batch)
    topic = ProduceRequest.Topic(name=LARGE if records > 1 else SMALL, partition_data=[data])
    return Exchange(name, ProduceRequest(acks=1, timeout_ms=1000, topic_data=[topic]), 9, count, len(batch))


def fetch(count: int) -> Exchange:
    """Return a Fetch exchange that reads 1 MiB from the start of the log."""
    asked = FetchRequest.Topic.Partition(partition=0, fetch_offset=0, partition_max_bytes=MIB)
    topic = FetchRequest.Topic(topic=LARGE, partitions=[asked])
    request = FetchRequest(max_wait_ms=500, min_bytes=1, max_bytes=MIB, session_epoch=-1, topics=[topic])
    return Exchange("fetch of 1 MiB", request, 12, count)


def heartbeat(servers: str, count: int) -> Exchange:
    """Join a classic group, and return a Heartbeat exchange at the combined rate of 1,000 members."""
    with Raw(servers, neighbour_workloads.TIMEOUT_S) as connection:
        connection.ask(FindCoordinatorRequest(key=neighbour_workloads.GROUP), 2)
        (member_id,) = neighbour_workloads.next_generation([connection], [""])
    request = HeartbeatRequest(group_id=neighbour_workloads.GROUP, generation_id=1, member_id=member_id)
    return Exchange("heartbeat every 3 ms", request, 3, count, pause_s=0.003)


def exchange(address: tuple[str, int], frame: bytes, count: int, pause_s: float = 0.0) -> int:
    """Send the frame `count` times, one at a time, and return the response size including its size prefix."""
    with socket.create_connection(address) as channel:
        channel.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        buffer, response_bytes = bytearray(MIB), 0
        for _ in range(count):
            channel.sendall(frame)
            response_bytes = 4 + int.from_bytes(channel.recv(4, socket.MSG_WAITALL), "big")
            left = response_bytes - 4
            while left:
                left -= channel.recv_into(buffer, min(left, MIB))
            if pause_s:
                time.sleep(pause_s)
    return response_bytes


def bare_loop(listening: socket.socket, path: Path, size: int, record_bytes: int, response_bytes: int) -> None:
    """Serve connections one after another using only the necessary system calls."""
    file = os.open(path, os.O_RDWR | os.O_CREAT)
    buffer = memoryview(bytearray(max(size, 64 << 10)))
    reply, position = bytes([*(response_bytes - 4).to_bytes(4, "big"), *bytes(min(response_bytes, 100) - 4)]), 0
    while True:
        channel, _ = listening.accept()
        channel.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        waiting = select.epoll()
        waiting.register(channel, select.EPOLLIN)
        filled = 0
        while True:
            waiting.poll()
            received = channel.recv_into(buffer[filled:])
            filled += received
            if not received:
                break
            if filled < size:
                continue
            filled = 0
            if record_bytes:
                position += os.pwrite(file, buffer[size - record_bytes : size], position)
            channel.send(reply, socket.MSG_MORE if len(reply) < response_bytes else 0)
            sent = len(reply)
            while sent < response_bytes:
                sent += os.sendfile(channel.fileno(), file, 0, response_bytes - sent)


@contextmanager
def bare_process(
    path: Path, size: int, record_bytes: int, response_bytes: int
) -> Iterator[tuple[tuple[str, int], int]]:
    """Run the baseline loop in a child process, and provide its address and process ID."""
    with socket.create_server(("127.0.0.1", 0)) as listening:
        pid = os.fork()
        if not pid:
            try:
                bare_loop(listening, path, size, record_bytes, response_bytes)
            finally:
                os._exit(1)
        try:
            yield listening.getsockname(), pid
        finally:
            os.kill(pid, 9)
            os.waitpid(pid, 0)


def cost(pid: int, work: Callable[[], object], count: int) -> Cost:
    """Return the lowest CPU cost per request over a few repetitions."""
    costs = []
    for _ in range(REPEATS):
        before = _ticks(pid)
        work()
        after = _ticks(pid)
        costs.append(Cost(*((b - a) * _TICK_US / count for a, b in zip(before, after, strict=True))))
    return min(costs, key=sum)


def _ticks(pid: int) -> tuple[int, int]:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return int(fields[11]), int(fields[12])


def main() -> int:
    parser = argparse.ArgumentParser(prog="bench overhead", description=__doc__)
    parser.add_argument("--scale", type=float, default=1.0, help="Number of requests relative to the default")
    scale = parser.parse_args().scale
    kinds = (
        produce("produce of 1 record of 100 B", 100, 1, int(20_000 * scale)),
        produce("produce of 64 KiB", 1024, 63, int(8000 * scale)),
        fetch(int(3000 * scale)),
    )
    print("| request | broker, µs (user + kernel) | bare system calls, µs | overhead, µs |")
    print("|---|---:|---:|---:|")
    with TemporaryDirectory(prefix="bench-") as directory, BlumfeldPeer(Path(directory) / "broker", 1) as broker:
        broker.start()
        broker.wait_ready()
        host, _, port = broker.bootstrap_servers.rpartition(":")
        for topic in (SMALL, LARGE):
            load.create_topic(broker.bootstrap_servers, topic, 1)
        for kind in (*kinds, heartbeat(broker.bootstrap_servers, int(2000 * scale))):
            address, frame = (host, int(port)), kind.frame
            response_bytes = exchange(address, frame, 200)
            ours = cost(broker.pids[0], lambda: exchange(address, frame, kind.count, kind.pause_s), kind.count)  # noqa: B023
            file = Path(directory) / "bare"
            with file.open("wb", buffering=0) as written:
                for _ in range(32):
                    written.write(bytes(64 << 10))
            with bare_process(file, len(frame), kind.record_bytes, response_bytes) as (place, pid):
                bare = cost(pid, lambda: exchange(place, frame, kind.count, kind.pause_s), kind.count)  # noqa: B023
            print(f"| {kind.name} | {ours} | {bare} | {sum(ours) - sum(bare):.0f} |", flush=True)
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
