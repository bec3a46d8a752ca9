"""Measures what a long history of offset commits costs: restarts, coordinator failover and CPU time per request.

One group commits ten partitions at a time until it has committed a million offsets. A restart is timed from the start
of the process until the group's offsets are fetched, and compared with the restart after a single commit. Each restart
begins with a copy of the files as the stop left them, because a broker that runs again shortens its log.
"""

from __future__ import annotations

import argparse
import asyncio
import shutil
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from bench import failover, load
from bench.figures import Figures, Value, at_most, ratio_at_most
from bench.first_ack import RETRY_BACKOFF_S, TIMEOUT_S, wait_for_metadata
from bench.machine import Machine
from bench.options import add_checkouts, add_range_and_patience
from bench.peers import peers
from bench.peers.peer import MakePeer, Peer
from bench.peers.processes import cpu_seconds
from bench.raw import Closed, Raw, framed
from blumfeld.client.cluster import ClusterClient
from blumfeld.protocol.messages.find_coordinator import FindCoordinatorRequest
from blumfeld.protocol.messages.metadata import MetadataResponse
from blumfeld.protocol.messages.offset_commit import OffsetCommitRequest
from blumfeld.protocol.messages.offset_fetch import OffsetFetchRequest
from blumfeld.protocol.messages.produce import ProduceRequest
from blumfeld.protocol.records import Record, build_batch

GROUP, TOPIC = "reports", "clicks"
PARTITIONS = 10
WIDE_PARTITIONS = 40
COMMIT_VERSION, FETCH_VERSION, FIND_VERSION, PRODUCE_VERSION = 8, 7, 3, 9
CONNECTIONS = 50
"""The number of connections that write the history. Their commits are replicated together."""
CLEANING_S = 1.5
"""How long CPU time is still counted after the last request, so that it includes the compaction."""
PARTS = ("restart", "failover", "cpu")


def commit_request(offset: int, partitions: int = PARTITIONS) -> OffsetCommitRequest:
    """Return a request that commits `offset` for the first partitions of the topic."""
    topic = OffsetCommitRequest.Topic
    offsets = [
        topic.Partition(partition_index=index, committed_offset=offset, committed_metadata="")
        for index in range(partitions)
    ]
    return OffsetCommitRequest(group_id=GROUP, topics=[topic(name=TOPIC, partitions=offsets)])


def _commit(offset: int, connection: Raw) -> bool:
    response = connection.ask(commit_request(offset), COMMIT_VERSION)
    return not any(partition.error_code for partition in response.topics[0].partitions)


def _fetch(expected: int, connection: Raw) -> bool:
    topic = OffsetFetchRequest.Topic(name=TOPIC, partition_indexes=list(range(PARTITIONS)))
    response = connection.ask(OffsetFetchRequest(group_id=GROUP, topics=[topic]), FETCH_VERSION)
    if response.error_code:
        return False
    found = [partition.committed_offset for partition in response.topics[0].partitions]
    assert found == [expected] * PARTITIONS, f"the group has the offsets {found} instead of {expected}"
    return True


def at_coordinator(servers: str, succeeds: Callable[[Raw], bool]) -> tuple[int, str]:
    """Look up the group's coordinator and call `succeeds` until it returns True. Return the node's ID and address."""
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        for server in servers.split(","):
            with suppress(OSError, Closed), Raw(server) as bootstrap:
                found = bootstrap.ask(FindCoordinatorRequest(key=GROUP), FIND_VERSION)
                if not found.error_code:
                    with Raw(address := f"{found.host}:{found.port}") as connection:
                        if succeeds(connection):
                            return found.node_id, address
        assert time.monotonic() < deadline, "the group has no coordinator"
        time.sleep(RETRY_BACKOFF_S * 2)


def write_history(servers: str, offsets: int) -> int:
    """Commit about `offsets` offsets, and return the value of the last commit."""
    _, address = at_coordinator(servers, partial(_commit, 0))
    rounds = offsets // (PARTITIONS * CONNECTIONS)
    with ExitStack() as stack:
        first, *others = [stack.enter_context(Raw(address, TIMEOUT_S)) for _ in range(CONNECTIONS)]
        for number in range(1, rounds + 1):
            frame = framed(commit_request(number), COMMIT_VERSION, 0)
            for connection in others:
                connection.send(frame)
            assert _commit(number, first), "a commit failed"
            for connection in others:
                connection.receive()
    return rounds


@contextmanager
def _running(make: MakePeer, nodes: int) -> Iterator[tuple[Peer, Path]]:
    """Start a cluster that has the topic, and yield it with the parent of its data directories."""
    with TemporaryDirectory(prefix="bench-") as home, make(Path(home) / "peer", nodes) as peer:
        peer.start()
        peer.wait_ready()
        load.create_topic(peer.bootstrap_servers, TOPIC, WIDE_PARTITIONS, nodes)
        yield peer, Path(home) / "peer" / "data"


def _restart(peer: Peer, data: Path, saved: Path, offset: int) -> tuple[float, float]:
    """Start a broker on a copy of `saved`. Return the seconds and the CPU seconds until it serves the offsets."""
    shutil.rmtree(data)
    shutil.copytree(saved, data)
    started = time.perf_counter()
    peer.start()
    at_coordinator(peer.bootstrap_servers, partial(_fetch, offset))
    result = time.perf_counter() - started, cpu_seconds(peer.pids[0])
    peer.kill(1)
    return result


def measure_restarts(make: MakePeer, offsets: int, rounds: int, machine: Machine) -> Iterator[Value]:
    """Yield the restart times with and without a history, after a clean stop and after `kill -9`."""
    for stop in ("a clean stop", "kill -9"):
        with _running(make, 1) as (peer, data):
            states = []
            for count in (0, offsets):
                if states:
                    peer.start()
                last = write_history(peer.bootstrap_servers, count)
                (peer.kill if stop == "kill -9" else peer.stop)(1)
                states.append((shutil.copytree(data, data.with_name(f"after-{count}")), last))
            for _ in range(rounds):
                (empty_s, _), (full_s, cpu_s) = (
                    machine.undisturbed(partial(_restart, peer, data, *state)) for state in states
                )
                yield Value(f"restart after {stop}, one commit, s", empty_s)
                yield Value(f"restart after {stop}, long history, s", full_s)
                yield Value(f"restart after {stop}, long history, s of CPU", cpu_s)
                yield Value(f"restart after {stop}, long history ÷ one commit", full_s / empty_s, at_most(2.0))


def measure_failovers(make: MakePeer, offsets: int, rounds: int) -> Iterator[Value]:
    """Yield the times from `kill -9` of the coordinator on three brokers until the group commits again."""
    with _running(make, 3) as (peer, _):
        last = write_history(peer.bootstrap_servers, offsets)
        gaps = [_failover(peer, last + number) for number in range(rounds)]
    for gap in gaps:
        yield Value("commit after kill -9 of the coordinator, median, s", gap, at_most(2.0))
    yield Value("commit after kill -9 of the coordinator, worst, s", max(gaps), at_most(2.0))


def _failover(peer: Peer, offset: int) -> float:
    """Kill the coordinator of a group that is at `offset`, and return the seconds until the next commit succeeds."""
    servers = peer.bootstrap_servers
    asyncio.run(failover.ask(servers, _offsets_in_sync))
    victim, _ = at_coordinator(servers, partial(_fetch, offset))
    killed = time.perf_counter()
    peer.kill(victim)
    at_coordinator(servers, partial(_commit, offset + 1))
    gap = time.perf_counter() - killed
    peer.start(victim)
    peer.wait_ready()
    return gap


async def _offsets_in_sync(client: ClusterClient) -> bool:
    def is_in_sync(metadata: MetadataResponse) -> bool:
        return all(len(partition.isr_nodes) == 3 for partition in metadata.topics[0].partitions)

    return await wait_for_metadata(client, ["__consumer_offsets"], is_in_sync)


def _workloads() -> dict[str, bytes]:
    partition = ProduceRequest.Topic.Partition(index=0, records=build_batch([Record(0, 0, None, b"x" * 100)]))
    topic = ProduceRequest.Topic(name=TOPIC, partition_data=[partition])
    produce = ProduceRequest(transactional_id=None, acks=-1, timeout_ms=10_000, topic_data=[topic])
    return {
        "produce of one record": framed(produce, PRODUCE_VERSION, 0),
        "commit of one partition": framed(commit_request(1, 1), COMMIT_VERSION, 0),
        f"commit of {PARTITIONS} partitions": framed(commit_request(1), COMMIT_VERSION, 0),
        f"commit of {WIDE_PARTITIONS} partitions": framed(commit_request(1, WIDE_PARTITIONS), COMMIT_VERSION, 0),
    }


def _cpu_us_per_request(peer: Peer, frame: bytes, seconds: float) -> float:
    before, count, ends = cpu_seconds(peer.pids[0]), 0, time.monotonic() + seconds
    with Raw(peer.bootstrap_servers) as connection:
        while time.monotonic() < ends:
            connection.send(frame)
            connection.receive()
            count += 1
    time.sleep(CLEANING_S)
    return (cpu_seconds(peer.pids[0]) - before) * 1e6 / count


def measure_cpu(makers: Mapping[str, MakePeer], figures: Figures, rounds: int, seconds: float) -> None:
    """Measure the broker's CPU time per request with one request in flight, alternating between the brokers."""
    with ExitStack() as stack:
        running = [(name, stack.enter_context(_running(make, 1))[0]) for name, make in makers.items()]
        for _, peer in running:
            write_history(peer.bootstrap_servers, 0)
        for workload, frame in _workloads().items():
            for number in range(rounds):
                for name, peer in reversed(running) if number % 2 else running:
                    spent = _cpu_us_per_request(peer, frame, seconds)
                    figures.add(f"{workload}, broker CPU µs", name, spent, ratio_at_most(1.1))


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="bench history", description=__doc__)
    parser.add_argument("--offsets", type=int, default=1_000_000, help="Number of committed offsets in the history")
    parser.add_argument("--rounds", type=int, default=5, help="Number of restarts, failovers and CPU measurements")
    parser.add_argument("--seconds", type=float, default=2.0, help="Time of each CPU measurement")
    parser.add_argument("--only", nargs="+", choices=PARTS, default=PARTS, help="Parts to run")
    add_checkouts(parser)
    add_range_and_patience(parser)
    options = parser.parse_args(arguments)
    makers, machine = peers(alone=True, checkouts=options.checkout), Machine(options.patience)
    figures = Figures(list(makers))
    for name, make in makers.items():
        print(name, file=sys.stderr, flush=True)
        if "restart" in options.only:
            figures.add_all(name, measure_restarts(make, options.offsets, options.rounds, machine))
        if "failover" in options.only:
            figures.add_all(name, measure_failovers(make, options.offsets, options.rounds))
    if "cpu" in options.only:
        measure_cpu(makers, figures, options.rounds, options.seconds)
    print(figures.report(with_range=options.range), machine, sep="\n\n")
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
