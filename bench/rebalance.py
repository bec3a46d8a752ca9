"""Measures rebalance time and the CPU cost of idle group members, compared with Apache Kafka.

Ten consumers share 30 partitions: all join at once, one leaves, and one joins. A rebalance is complete when the
callbacks show that each partition has one owner and each member has a partition. Blumfeld uses the `test` profile and
Apache Kafka its defaults, with a fresh broker in each round. Clients use their defaults, except for a 100 ms heartbeat
interval in classic groups. librdkafka checks only twice a second whether a heartbeat is due, so its classic group has
no goal.

The idle members are 1,000 connections of one thread. They use Apache Kafka's default heartbeat intervals: 5 s in
consumer groups and 3 s in classic groups.
"""

from __future__ import annotations

import argparse
import asyncio
import base64
import logging
import sys
import threading
import time
import uuid
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from aiokafka import AIOKafkaConsumer, ConsumerRebalanceListener
from confluent_kafka import Consumer

from bench import load, neighbour_workloads
from bench.figures import Figures, Goal, Value, at_most
from bench.machine import Machine
from bench.options import add_common
from bench.peers import OURS, peers
from bench.peers.ours import BlumfeldPeer
from bench.peers.peer import MakePeer
from bench.peers.processes import cpu_seconds
from bench.raw import Raw, decoded, framed
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.consumer_group_describe import ConsumerGroupDescribeRequest
from blumfeld.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from blumfeld.protocol.messages.find_coordinator import FindCoordinatorRequest
from blumfeld.protocol.messages.heartbeat import HeartbeatRequest
from blumfeld.protocol.schema import Request

TOPIC, PARTITIONS, MEMBERS, IDLE = "rebalance", 30, 10, 1000
GOAL, IDLE_GOAL = at_most(0.3), at_most(5)
TIMEOUT_S = 120.0
PAUSE_S = 1.0
"""The delay between membership changes."""
CONSUMER_INTERVAL_S, CLASSIC_INTERVAL_S = 5.0, 3.0


class Member:
    """A consumer that polls in its own thread and signals every change of its assignment."""

    def __init__(self, servers: str, group: str, changed: threading.Condition) -> None:
        self.owned: set[int] = set()
        self.leaves = False
        self._servers, self._group = servers, group
        self._changed = changed
        self.thread = threading.Thread(target=self.run)
        self.thread.start()

    def run(self) -> None:
        """Join the group, and leave it once `leaves` is set."""
        raise NotImplementedError

    def on_assign(self, partitions: Iterable[Any]) -> None:
        with self._changed:
            self.owned |= {each.partition for each in partitions}
            self._changed.notify_all()

    def on_revoke(self, partitions: Iterable[Any]) -> None:
        with self._changed:
            self.owned -= {each.partition for each in partitions}
            self._changed.notify_all()


class ConsumerProtocol(Member):
    """A librdkafka member of a consumer group."""

    settings: Mapping[str, Any] = {"group.protocol": "consumer"}

    def run(self) -> None:
        own = {"bootstrap.servers": self._servers, "group.id": self._group, "enable.auto.commit": False}
        consumer = Consumer({**own, **self.settings, **load.QUIET})
        consumer.subscribe(
            [TOPIC],
            on_assign=lambda _, partitions: self.on_assign(partitions),
            on_revoke=lambda _, partitions: self.on_revoke(partitions),
            on_lost=lambda _, partitions: self.on_revoke(partitions),
        )
        while not self.leaves:
            consumer.poll(0.01)
        consumer.close()


class Classic(ConsumerProtocol):
    """A librdkafka member of a classic group."""

    settings: Mapping[str, Any] = {"heartbeat.interval.ms": 100, "partition.assignment.strategy": "range"}


class AioKafka(Member):
    """An aiokafka member of a classic group."""

    def run(self) -> None:
        asyncio.run(self._consume())

    async def _consume(self) -> None:
        member = self

        class Listener(ConsumerRebalanceListener):  # type: ignore[misc]
            def on_partitions_assigned(self, assigned: Iterable[Any]) -> None:
                member.on_assign(assigned)

            def on_partitions_revoked(self, revoked: Iterable[Any]) -> None:
                member.on_revoke(revoked)

        consumer = AIOKafkaConsumer(
            bootstrap_servers=self._servers,
            group_id=self._group,
            enable_auto_commit=False,
            heartbeat_interval_ms=100,
        )
        consumer.subscribe([TOPIC], listener=Listener())
        await consumer.start()
        while not self.leaves:
            await consumer.getmany(timeout_ms=10)
        await consumer.stop()


KINDS: dict[str, tuple[type[Member], Goal | None]] = {
    "consumer group": (ConsumerProtocol, GOAL),
    "classic group": (AioKafka, GOAL),
    "classic group (librdkafka)": (Classic, None),
}


class Group:
    """The members of one group, with methods that time a membership change."""

    def __init__(self, servers: str, name: str, kind: type[Member]) -> None:
        self._make = partial(kind, servers, name)
        self._changed = threading.Condition()
        self._members: list[Member] = []

    def join(self, count: int) -> float:
        """Add `count` members and return the seconds until the rebalance is complete."""
        began = time.perf_counter()
        self._members += [self._make(self._changed) for _ in range(count)]
        return self._settled() - began

    def remove(self) -> float:
        """Remove one member and return the seconds until the rebalance is complete."""
        began = time.perf_counter()
        leaving = self._members.pop()
        leaving.leaves = True
        settled = self._settled()
        leaving.thread.join(TIMEOUT_S)
        return settled - began

    def _settled(self) -> float:
        with self._changed:
            assert self._changed.wait_for(self._is_settled, TIMEOUT_S), [len(m.owned) for m in self._members]
            return time.perf_counter()

    def _is_settled(self) -> bool:
        owned = [partition for member in self._members for partition in member.owned]
        return len(owned) == len(set(owned)) == PARTITIONS and all(member.owned for member in self._members)

    def close(self) -> None:
        """Make all members leave."""
        for member in self._members:
            member.leaves = True
        for member in self._members:
            member.thread.join(TIMEOUT_S)


def time_rebalances(servers: str, kind: str) -> list[Value]:
    """Time the rebalances after all members join, one leaves and one joins."""
    member, goal = KINDS[kind]
    group = Group(servers, str(uuid.uuid4()), member)
    values = []
    changes: tuple[tuple[str, Callable[[], float]], ...] = (
        (f"{MEMBERS} members join", partial(group.join, MEMBERS)),
        ("1 member leaves", group.remove),
        ("1 member joins", partial(group.join, 1)),
    )
    try:
        for what, change in changes:
            values.append(Value(f"{kind}: {what}, s", change(), goal))
            time.sleep(PAUSE_S)
    finally:
        group.close()
    return values


def idle(servers: str, pid: int, members: int, rounds: int) -> list[Value]:
    """Measure the broker's CPU use while `members` members only send heartbeats, for `rounds` intervals."""
    connections = [Raw(servers, TIMEOUT_S) for _ in range(members)]
    try:
        beats = _consumer_beats(connections)
        consumer = _cpu_of(connections, beats, 0, pid, CONSUMER_INTERVAL_S, rounds)
        for beat in beats:
            beat.member_epoch = -1
        neighbour_workloads.send_all(connections, [*beats], 0)
        ids = neighbour_workloads.next_generation(
            connections, neighbour_workloads.next_generation(connections, [""] * members)
        )
        classic = _cpu_of(connections, _classic_beats(connections[0], ids), 3, pid, CLASSIC_INTERVAL_S, rounds)
    finally:
        for connection in connections:
            connection.close()
    of = f"{members:,} idle members"
    return [
        Value(f"{of}, consumer: CPU, %", consumer, IDLE_GOAL),
        Value(f"{of}, classic: CPU, %", classic, IDLE_GOAL),
    ]


def _consumer_beats(connections: list[Raw]) -> list[ConsumerGroupHeartbeatRequest]:
    """Join all members, heartbeat until the group is stable, and return each member's next heartbeat request."""
    beats = [
        ConsumerGroupHeartbeatRequest(
            group_id="idle",
            member_id=base64.urlsafe_b64encode(uuid.uuid4().bytes).decode().rstrip("="),
            member_epoch=0,
            rebalance_timeout_ms=int(TIMEOUT_S * 1000),
            subscribed_topic_names=[TOPIC],
            topic_partitions=[],
        )
        for _ in connections
    ]
    deadline = time.monotonic() + TIMEOUT_S
    connections[0].ask(FindCoordinatorRequest(key="idle"), 2)  # Creates the offsets topic.
    while not _is_stable(connections[0]):
        assert time.monotonic() < deadline, "the group of idle members did not become stable"
        for beat, response in zip(beats, neighbour_workloads.send_all(connections, [*beats], 0), strict=True):
            if response.error_code not in neighbour_workloads.COORDINATOR_NOT_READY:
                _apply_response(beat, response)
    return beats


def _is_stable(connection: Raw) -> bool:
    """Return whether the group of idle members is in the Stable state."""
    group = connection.ask(ConsumerGroupDescribeRequest(group_ids=["idle"]), 0).groups[0]
    return bool(group.group_state == "Stable")


def _apply_response(beat: Request, response: Any) -> None:
    """Apply a heartbeat response to the member's next request."""
    assert not response.error_code, response
    if not isinstance(beat, ConsumerGroupHeartbeatRequest):
        return
    beat.member_epoch, beat.subscribed_topic_names, beat.rebalance_timeout_ms = response.member_epoch, None, -1
    beat.topic_partitions = None
    if response.assignment is not None:
        owned = ConsumerGroupHeartbeatRequest.TopicPartitions
        beat.topic_partitions = [
            owned(topic_id=each.topic_id, partitions=each.partitions) for each in response.assignment.topic_partitions
        ]


def _classic_beats(connection: Raw, ids: list[str]) -> list[HeartbeatRequest]:
    generation = 1
    while True:
        beat = HeartbeatRequest(group_id=neighbour_workloads.GROUP, generation_id=generation, member_id=ids[0])
        if connection.ask(beat, 3).error_code != ErrorCode.ILLEGAL_GENERATION:
            break
        generation += 1
    return [
        HeartbeatRequest(group_id=neighbour_workloads.GROUP, generation_id=generation, member_id=each) for each in ids
    ]


def _cpu_of(connections: list[Raw], beats: list[Any], version: int, pid: int, interval_s: float, rounds: int) -> float:
    """Send evenly spaced heartbeats and return the broker's CPU percentage. Responses are read one round later."""
    spent, began = cpu_seconds(pid), time.perf_counter()
    for count in range(rounds * len(connections)):
        due = began + count * interval_s / len(connections)
        time.sleep(max(due - time.perf_counter(), 0))
        turn, member = divmod(count, len(connections))
        if turn:
            _apply_response(beats[member], decoded(connections[member].receive(), beats[member], version, 1))
        connections[member].send(framed(beats[member], version, 1))
    used, passed = cpu_seconds(pid) - spent, time.perf_counter() - began
    for connection, beat in zip(connections, beats, strict=True):
        _apply_response(beat, decoded(connection.receive(), beat, version, 1))
    return 100 * used / passed


def measure(makers: Mapping[str, MakePeer], rounds: int, members: int, machine: Machine) -> Figures:
    """Run all measurements with a fresh broker in each round. Idle members are measured only once."""
    figures = Figures(list(makers))
    for number in range(rounds):
        for name, make in makers.items():
            with TemporaryDirectory(prefix="bench-") as directory, make(Path(directory) / "peer", 1) as peer:
                peer.start()
                peer.wait_ready()
                load.create_topic(peer.bootstrap_servers, TOPIC, PARTITIONS)
                for kind in KINDS:
                    values = machine.undisturbed(partial(time_rebalances, peer.bootstrap_servers, kind), peer.pids)
                    figures.add_all(name, values)
                    shown = ", ".join(f"{value.value:.3g} s" for value in values)
                    print(f"{name}, {number + 1} of {rounds}: {kind}: {shown}", file=sys.stderr, flush=True)
                if number == 0:
                    figures.add_all(name, idle(peer.bootstrap_servers, peer.pids[0], members, 3))
    return figures


def main(arguments: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="bench rebalance", description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--idle", type=int, default=IDLE, metavar="MEMBERS", help="Number of idle members")
    add_common(parser)
    options = parser.parse_args(arguments)
    machine = Machine(options.patience)
    makers = {**peers(alone=options.alone), OURS: partial(BlumfeldPeer, profile="test")}
    logger = logging.getLogger("aiokafka")
    level = logger.level
    logger.setLevel(logging.CRITICAL)  # aiokafka logs every rebalance.
    try:
        figures = measure(makers, options.rounds, options.idle, machine)
    finally:
        logger.setLevel(level)
    print(figures.report(with_range=options.range), machine, sep="\n\n")
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
