"""Generates the noisy-neighbour workloads, each in its own process and mostly over raw sockets.

`python -m bench.neighbour_workloads NAME SERVERS SCALE` prints a line once the workload has started and runs until it
is killed. A finite workload prints a second line when it is done. `neighbours.py` measures the effect on other clients.
"""

from __future__ import annotations

import os
import sys
import threading
import time
from collections.abc import Callable, Mapping
from itertools import count
from typing import Any, Final

from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition

from bench.load import CONSUMER
from bench.raw import Raw, decoded, framed
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.create_topics import CreateTopicsRequest
from blumfeld.protocol.messages.fetch import FetchRequest
from blumfeld.protocol.messages.find_coordinator import FindCoordinatorRequest
from blumfeld.protocol.messages.join_group import JoinGroupRequest
from blumfeld.protocol.messages.list_offsets import ListOffsetsRequest
from blumfeld.protocol.messages.metadata import MetadataRequest
from blumfeld.protocol.messages.sync_group import SyncGroupRequest
from blumfeld.protocol.schema import Request

REPLAYED, REPLAYED_PARTITIONS = "replayed", 50
COMPRESSED, COMPRESSED_RECORDS, FIRST_TIMESTAMP = "compressed", 200_000, 1_700_000_000_000
GROUP = f"neighbour-{os.getpid()}"
"""A group ID unique to this process, because killed members stay in their group for another minute."""
TIMEOUT_S: Final = 120.0
SESSION_MS: Final = 60_000
REBALANCED_EVERY_S: Final = 1.0
"""A fixed rebalance interval, so that a faster broker does not get more work."""
ALL_TOPICS = framed(MetadataRequest(topics=None, allow_auto_topic_creation=False), 12, 1)
COORDINATOR_NOT_READY = {
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.NOT_COORDINATOR,
}


def replay(servers: str, scale: float) -> None:
    """Make two consumers read the whole topic from the beginning, repeatedly."""

    def read_all() -> None:
        consumer = Consumer({"bootstrap.servers": servers, **CONSUMER, "enable.partition.eof": True})
        consumer.assign([TopicPartition(REPLAYED, p, OFFSET_BEGINNING) for p in range(REPLAYED_PARTITIONS)])
        ended = 0
        while ended < REPLAYED_PARTITIONS:
            ended += sum(message.error() is not None for message in consumer.consume(10_000, timeout=0.5))
        consumer.close()

    _repeat([read_all] * 2)


def metadata(servers: str, scale: float) -> None:
    """Make four connections request the metadata of all topics, repeatedly."""
    _repeat([_requester(Raw(servers, TIMEOUT_S), lambda: ALL_TOPICS) for _ in range(4)])


def storm(servers: str, scale: float) -> None:
    """Make eight connections pipeline 1,000 Metadata requests each and then disconnect."""
    connections = [Raw(servers, TIMEOUT_S) for _ in range(8)]
    _report_started()
    for connection in connections:
        connection.send(ALL_TOPICS * max(int(1000 * scale), 1))
    for connection in connections:
        connection.close()


def greed(servers: str, scale: float) -> None:
    """Make 32 connections pipeline 16 fetches of 64 MiB each and never read the responses."""
    size = 64 << 20
    partitions = [
        FetchRequest.Topic.Partition(partition=p, fetch_offset=0, partition_max_bytes=size)
        for p in range(REPLAYED_PARTITIONS)
    ]
    wanted = FetchRequest.Topic(topic=REPLAYED, partitions=partitions)
    request = FetchRequest(max_wait_ms=500, min_bytes=1, max_bytes=size, topics=[wanted], forgotten_topics_data=[])
    connections = [Raw(servers, TIMEOUT_S) for _ in range(32)]
    _report_started()
    for connection in connections:
        connection.send(framed(request, 11, 1) * 16)
    while connections:
        time.sleep(TIMEOUT_S)


def members(servers: str, scale: float) -> None:
    """Make a group of 1,000 members rebalance once per second."""
    connections = [Raw(servers, TIMEOUT_S) for _ in range(max(int(1000 * scale), 2))]
    while connections[0].ask(FindCoordinatorRequest(key=GROUP), 2).error_code:
        time.sleep(0.05)
    ids = [""] * len(connections)
    while connections[0].ask(_join("nobody", ""), 3).error_code in COORDINATOR_NOT_READY:
        time.sleep(0.05)
    ids = next_generation(connections, ids)  # A new group first waits for members, 3 s in Apache Kafka.
    _report_started()
    due = time.monotonic()
    while True:
        ids = next_generation(connections, ids)
        due += REBALANCED_EVERY_S
        time.sleep(max(due - time.monotonic(), 0))


def next_generation(connections: list[Raw], ids: list[str]) -> list[str]:
    """Join and sync all members, one per connection, and return their IDs. Pass empty IDs for new members."""
    while True:
        # With unchanged metadata, a member that rejoins before the leader would get the old generation again, and the
        # leader's rebalance would then wait for that member until the rebalance timeout.
        metadata = os.urandom(100)
        joined = send_all(connections, [_join(GROUP, member_id, metadata) for member_id in ids], 3)
        assert not any(response.error_code for response in joined), joined[0]
        ids = [response.member_id for response in joined]
        assignments = [SyncGroupRequest.Assignment(member_id=each, assignment=bytes(100)) for each in ids]
        syncs: list[Request] = [
            SyncGroupRequest(
                group_id=GROUP,
                generation_id=response.generation_id,
                member_id=response.member_id,
                assignments=assignments if response.member_id == response.leader else [],
            )
            for response in joined
        ]
        found = [response.error_code for response in send_all(connections, syncs, 2)]
        errors = set(found)
        if errors == {ErrorCode.NONE}:
            return ids
        # Some members joined late, and the earlier ones may have been removed.
        assert errors <= {ErrorCode.NONE, ErrorCode.REBALANCE_IN_PROGRESS, ErrorCode.UNKNOWN_MEMBER_ID}, errors
        ids = ["" if error == ErrorCode.UNKNOWN_MEMBER_ID else each for each, error in zip(ids, found, strict=True)]


def _join(group: str, member_id: str, metadata: bytes = bytes(100)) -> JoinGroupRequest:
    return JoinGroupRequest(
        group_id=group,
        session_timeout_ms=SESSION_MS,
        rebalance_timeout_ms=SESSION_MS,
        member_id=member_id,
        protocol_type="bench",
        protocols=[JoinGroupRequest.Protocol(name="any", metadata=metadata)],
    )


def send_all(connections: list[Raw], requests: list[Request], version: int) -> list[Any]:
    """Send all requests before reading any response, because a group responds to its members together."""
    for connection, request in zip(connections, requests, strict=True):
        connection.send(framed(request, version, 1))
    return [decoded(each.receive(), asked, version, 1) for each, asked in zip(connections, requests, strict=True)]


def topics(servers: str, scale: float) -> None:
    """Create 1,000 topics of ten partitions each, in batches that Apache Kafka accepts."""
    wanted = [
        CreateTopicsRequest.Topic(name=f"new-{n}", num_partitions=10, replication_factor=1, assignments=[], configs=[])
        for n in range(max(int(1000 * scale), 1))
    ]
    with Raw(servers, TIMEOUT_S) as connection:
        _report_started()
        for first in range(0, len(wanted), 500):
            some = CreateTopicsRequest(topics=wanted[first : first + 500], timeout_ms=int(TIMEOUT_S * 1000))
            response = connection.ask(some, 5)
            assert not any(topic.error_code for topic in response.topics), response.topics[0]


def search(servers: str, scale: float) -> None:
    """Make four connections look up offsets by timestamp in compressed batches."""
    instants = count(1)

    def make_frame() -> bytes:
        instant = FIRST_TIMESTAMP + next(instants) * 7919 % max(int(COMPRESSED_RECORDS * scale), 1)
        partition = ListOffsetsRequest.Topic.Partition(partition_index=0, timestamp=instant)
        topic = ListOffsetsRequest.Topic(name=COMPRESSED, partitions=[partition])
        return framed(ListOffsetsRequest(replica_id=-1, topics=[topic]), 5, 1)

    _repeat([_requester(Raw(servers, TIMEOUT_S), make_frame) for _ in range(4)])


def _requester(connection: Raw, make_frame: Callable[[], bytes]) -> Callable[[], None]:
    def ask() -> None:
        connection.send(make_frame())
        connection.receive()

    return ask


def _repeat(acts: list[Callable[[], None]]) -> None:
    """Call each function repeatedly in its own thread until the process is killed."""

    def repeat(act: Callable[[], None]) -> None:
        while True:
            act()

    threads = [threading.Thread(target=repeat, args=[act]) for act in acts]
    for thread in threads:
        thread.start()
    _report_started()


def _report_started() -> None:
    print("started", flush=True)


NEIGHBOURS: Mapping[str, Callable[[str, float], None]] = {
    act.__name__: act for act in (replay, metadata, storm, greed, members, topics, search)
}


def main() -> None:
    """Run the workload named on the command line."""
    name, servers, scale = sys.argv[1:]
    NEIGHBOURS[name](servers, float(scale))
    print("done", flush=True)


if __name__ == "__main__":
    main()
