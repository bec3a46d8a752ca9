"""Joins, stops and kills members of every group type, and kills their coordinators.

    python -m tests.robustness.churn --seconds 60 --members 20 --seed 7

Each member is a real client in its own process (`churn_member.py`), connected to three brokers. The seed determines the
sequence of actions, but not their timing.

Invariants:
- No partition is assigned to two members in the same epoch or generation. Classic members report their assignments; for
  consumer and streams groups the coordinator's log is checked (`owners.py`). As in Apache Kafka, epochs restart when a
  member of the other protocol joins an empty group.
- Committed offsets never decrease.
- A share group never redelivers a record after confirming its acknowledgement.
- After the churn ends, each partition belongs to one live member, and all records are committed or acknowledged.
"""

from __future__ import annotations

import argparse
import json
import random
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TypeAlias

from bench.peers.jars import kafka_jars
from blumfeld.coordinator.group.records import decode
from blumfeld.protocol.messages.describe_share_group_offsets import DescribeShareGroupOffsetsRequest
from blumfeld.protocol.messages.find_coordinator import FindCoordinatorRequest
from blumfeld.testing import Cluster, Kafka
from tests.helpers.raw import Raw
from tests.interop.clients.shares import set_group_config
from tests.interop.java import java_command
from tests.interop.java_program import PROGRAMS
from tests.robustness.owners import check_owners

ROOT = Path(__file__).parents[2]
GO = ROOT / "tests" / "interop" / "go"
PARTITIONS = 6
TIMEOUT_S = 90.0
DELIVERY_COUNT_LIMIT = 5
GROUPS: dict[str, tuple[str, ...]] = {
    "eager": ("eager", "aiokafka"),
    "cooperative": ("cooperative",),
    "consumer": ("consumer",),
    "both": ("consumer", "aiokafka"),
    "share": ("share",),
    "streams": (),
}
"""The Python client kinds of each group. Only Kafka Streams can join a streams group."""
BOTH = "both"
"""The group whose members use both the classic and the consumer protocol."""
FOREIGN: dict[str, dict[str, str]] = {
    "java": {
        "eager": "RangeAssignor",
        "cooperative": "CooperativeStickyAssignor",
        "consumer": "consumer",
        "both": "RangeAssignor",
    },
    "go": {"eager": "range", "cooperative": "cooperative-sticky", "both": "range"},
    "streams": {"streams": "application"},
}
"""The mode of the Java consumer, franz-go and Kafka Streams in each group. They start slowly, so they are opt-in."""
SETTINGS = {
    "group.consumer.session.timeout.ms": "6000",
    "group.share.session.timeout.ms": "6000",
    "group.streams.min.session.timeout.ms": "6000",
    "group.streams.session.timeout.ms": "6000",
    "group.share.record.lock.duration.ms": "15000",
}


PYTHON = (sys.executable, "-m", "tests.robustness.churn_member")
Programs: TypeAlias = Mapping[str, Sequence[str]]
"""The command that starts each kind of non-Python member."""


def foreign_programs(kinds: Sequence[str], directory: str) -> Programs:
    """Return the command for each kind of non-Python member, building the Go program if needed."""
    programs: dict[str, Sequence[str]] = {}
    for kind, program in (("java", "ChurnMember.java"), ("streams", "ChurnStreams.java")):
        if kind in kinds:
            programs[kind] = (*java_command(kafka_jars()), str(PROGRAMS / program))
    if "go" in kinds:
        programs["go"] = (f"{directory}/member",)
        subprocess.run(["go", "build", "-o", programs["go"][0], "."], cwd=GO, check=True)
    return programs


class Member:
    """A member process and the assignment that it last reported."""

    def __init__(self, group: Group, kind: str, programs: Programs, servers: str, name: str) -> None:
        self.owned: list[int] = []
        self.name, self.kind = name, kind
        self._group = group
        program = [*programs[kind], FOREIGN[kind][group.name]] if kind in FOREIGN else [*PYTHON, kind]
        self._process = subprocess.Popen(
            [*program, servers, group.name, group.topic, name],
            cwd=ROOT,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        self.errors = ""
        self._listening = threading.Thread(target=self._listen)
        self._listening.start()

    def _listen(self) -> None:
        assert self._process.stdout is not None
        for line in self._process.stdout:
            if line.startswith('["'):
                self._group.handle_event(self, *json.loads(line))
            else:  # Log output of the Java client.
                self.errors += line

    def kill(self) -> None:
        self._process.kill()
        self._end()

    def leave(self) -> None:
        """Ask the member to leave the group, without waiting for it to exit."""
        assert self._process.stdin is not None
        self._process.stdin.close()

    def wait_for_exit(self) -> None:
        code = self._process.wait(TIMEOUT_S)
        self._end()
        assert code == 0, f"{self.kind} failed: {self.errors}"

    def _end(self) -> None:
        self._process.wait()
        self._listening.join()
        assert self._process.stderr is not None
        if not self._process.stderr.closed:
            self.errors = (self.errors + self._process.stderr.read())[-2000:]
        with self._process:
            pass  # Closes the pipes.

    @property
    def is_alive(self) -> bool:
        return self._process.poll() is None


@dataclass
class Group:
    """The state that the members of one group have reported, and the violations found in it."""

    name: str
    topic: str
    members: list[Member] = field(default_factory=list)
    leaving: list[Member] = field(default_factory=list)
    errors: list[str] = field(default_factory=list)
    owners: dict[tuple[int, int], Member] = field(default_factory=dict)
    """The owner of each (epoch, partition)."""
    committed: dict[tuple[str, int], int] = field(default_factory=dict)
    done: dict[str, int] = field(default_factory=dict)
    """The accepted records of a share group, with their delivery count when accepted."""
    taken: set[str] = field(default_factory=set)
    """The records of a share group that were delivered at least once."""
    last: set[str] = field(default_factory=set)
    """The records that reached the delivery count limit."""
    lock: threading.Lock = field(default_factory=threading.Lock)

    def handle_event(self, member: Member, what: str, *arguments: object) -> None:
        """Handle one event that a member printed."""
        with self.lock:
            getattr(self, f"_{what}")(member, *arguments)

    def _owns(self, member: Member, epoch: int, gained: list[int], owned: list[int]) -> None:
        has_more = not set(owned) <= set(member.owned)
        member.owned = owned
        if has_more and self._may_have_been_empty(member):
            self.owners.clear()
        for partition in gained:
            other = self.owners.setdefault((epoch, partition), member)
            if other is not member:
                both = f"{other.kind} and {member.kind}"
                self.errors.append(f"{self.name}: partition {partition} has two owners ({both}) in epoch {epoch}")

    def _may_have_been_empty(self, joining: Member) -> bool:
        """Return whether the group's epochs may have restarted, because no other remaining member owns a partition."""
        return self.name == BOTH and not any(member.owned for member in self.members if member is not joining)

    def _took(self, _: Member, records: list[tuple[str, int]]) -> None:
        for value, deliveries in records:
            self.taken.add(value)
            if deliveries > self.done.get(value, deliveries):
                self.errors.append(f"{self.name}: record {value} was redelivered after it was accepted")
            if deliveries >= DELIVERY_COUNT_LIMIT:
                self.last.add(value)

    def _confirmed(self, _: Member, records: list[tuple[str, int]]) -> None:
        self.done.update(records)

    def check_offsets(self, kafka: Kafka, timeout_s: float = 0.0) -> None:
        """Check that no committed offset has decreased, tolerating stale offsets for `timeout_s` seconds."""
        offsets, began = kafka.committed(self.name), time.monotonic()
        while time.monotonic() - began < timeout_s and any(
            offset < self.committed.get(place, 0) for place, offset in offsets.items()
        ):
            time.sleep(0.05)
            offsets = kafka.committed(self.name)
        for place, offset in offsets.items():
            if offset < self.committed.get(place, 0):
                self.errors.append(
                    f"{self.name}: the committed offset of {place} decreased from {self.committed[place]} to {offset}"
                )
            self.committed[place] = offset

    def is_settled(self, kafka: Kafka, produced: int) -> bool:
        """Return whether all records are consumed and each partition has exactly one owner."""
        if self.name == "share":
            return len(self.done.keys() | self.last) == produced
        self.check_offsets(kafka)
        owned = sorted(partition for member in self.members for partition in member.owned)
        return owned == list(range(PARTITIONS)) and sum(self.committed.values()) == produced

    def has_no_share_lag(self, server: str, produced: int) -> bool:
        """Return whether the coordinator reports no lag for a share group.

        A member or partition leader may be killed before the member learns that its acknowledgement succeeded.
        """
        if self.name != "share" or len(self.taken) < produced:
            return False
        with Raw(server, TIMEOUT_S) as raw:
            coordinator = raw.ask(FindCoordinatorRequest(key=self.name), 2)
        with Raw(f"{coordinator.host}:{coordinator.port}", TIMEOUT_S) as raw:
            request_group = DescribeShareGroupOffsetsRequest.Group(group_id=self.name, topics=None)
            (found,) = raw.ask(DescribeShareGroupOffsetsRequest(groups=[request_group]), 1).groups
        partitions = [partition for topic in found.topics for partition in topic.partitions]
        return len(partitions) == PARTITIONS and all(partition.lag == 0 for partition in partitions)


class Churn:
    """One run, which randomly adds and removes members and kills coordinators."""

    def __init__(self, cluster: Cluster, seed: int, groups: tuple[str, ...], most: int, programs: Programs) -> None:
        self._cluster, self._kafka, self._random, self._most = cluster, cluster.kafka, random.Random(seed), most
        self.groups = [Group(name, self._kafka.topic(f"topic-{name}", partitions=PARTITIONS)) for name in groups]
        self.counts: dict[str, int] = {}
        self._programs = programs
        self._produced = 0
        self._names = 0
        if "share" in groups:
            set_group_config(cluster.bootstrap_servers, "share", share_auto_offset_reset="earliest")

    def run(self, seconds: float) -> None:
        """Churn for `seconds`, then wait for the groups to stabilize. Raise AssertionError with all violations."""
        errors: list[str] = []
        try:
            for group in self.groups:
                for _ in range(2):
                    self._join(group)
            deadline = time.monotonic() + seconds
            while time.monotonic() < deadline:
                self._produce()
                self._step()
                time.sleep(self._random.uniform(0, 1))
            self._produce()
            errors = self._settle() + self._owned_twice()
        finally:
            for group in self.groups:
                for member in group.members + group.leaving:
                    member.kill()
        assert not errors, "\n".join(errors)

    def _violations(self) -> list[str]:
        errors = [what for group in self.groups for what in group.errors]
        for group in self.groups:
            for member in group.members:
                if not member.is_alive:
                    member.kill()
                    errors.append(f"{group.name}: a member of kind {member.kind} has failed: {member.errors}")
        return errors

    def _produce(self) -> None:
        for group in self.groups:
            self._kafka.produce(group.topic, *[str(self._produced + n) for n in range(20)])
        self._produced += 20

    def _step(self) -> None:
        group = self._random.choice(self.groups)
        actions: list[Callable[[Group], None]] = [self._kill_coordinator]
        if sum(len(each.members) for each in self.groups) < self._most:
            actions += [self._join] * 4
        if len(group.members) > 1:
            actions += [self._leave, self._leave, self._crash]
        act = self._random.choice(actions)
        name = act.__name__.strip("_")
        self.counts[name] = self.counts.get(name, 0) + 1
        act(group)
        if group.name != "share":
            group.check_offsets(self._kafka)

    def _join(self, group: Group) -> None:
        foreign = tuple(kind for kind in self._programs if group.name in FOREIGN[kind])
        kind = self._random.choice(GROUPS[group.name] + foreign)
        self.counts[kind] = self.counts.get(kind, 0) + 1
        self._names += 1
        name = (
            f"static-{self._names}" if group.name not in ("share", "streams") and self._random.random() < 0.25 else ""
        )
        group.members.append(Member(group, kind, self._programs, self._cluster.bootstrap_servers, name))

    def _leave(self, group: Group) -> None:
        leaving = self._remove_random_member(group)
        group.leaving.append(leaving)
        leaving.leave()

    def _crash(self, group: Group) -> None:
        self._remove_random_member(group).kill()

    def _remove_random_member(self, group: Group) -> Member:
        return group.members.pop(self._random.randrange(len(group.members)))

    def _kill_coordinator(self, group: Group) -> None:
        for broker in self._cluster.brokers.values():
            broker.wait_ready()  # Kill one broker at a time; the quorum needs two of three.
        with Raw(self._cluster.bootstrap_servers.split(",")[0], TIMEOUT_S) as raw:
            node = raw.ask(FindCoordinatorRequest(key=group.name), 2).node_id
        if node in self._cluster.brokers:
            self._cluster.brokers[node].kill()
            self._cluster.brokers[node].start()

    def _settle(self) -> list[str]:
        """Wait for all groups to stabilize, stop all members, and return the violations."""
        deadline = time.monotonic() + TIMEOUT_S
        waiting = list(self.groups)
        server = self._cluster.bootstrap_servers.split(",")[0]
        while waiting:
            if errors := self._violations():
                return errors
            waiting = [
                group
                for group in waiting
                if not group.is_settled(self._kafka, self._produced)
                and not group.has_no_share_lag(server, self._produced)
            ]
            assert time.monotonic() < deadline, "\n".join(
                f"{g.name} does not settle: {[(m.kind, m.name, m.owned) for m in g.members]}, {g.committed},"
                f" {len(g.done | dict.fromkeys(g.last))} of {self._produced} done with"
                for g in waiting
            )
            time.sleep(0.1)
        for group in self.groups:
            for member in group.members:
                member.leave()
            for member in group.members + group.leaving:
                member.wait_for_exit()
        return [what for group in self.groups for what in group.errors]

    def _owned_twice(self) -> list[str]:
        """Return the conflicting assignments of consumer and streams groups in `__consumer_offsets`."""
        log = (decode(record.key or b"", record.value) for record in self._kafka.consume("__consumer_offsets"))
        return check_owners(record for record in log if record is not None)


def run(
    seconds: float,
    seed: int,
    groups: tuple[str, ...] = tuple(GROUPS),
    members: int = 20,
    foreign: Sequence[str] = (),
) -> dict[str, int]:
    """Perform a run on a new cluster, and return how often each action and member kind occurred."""
    with TemporaryDirectory() as directory, Cluster(3, timeout_s=TIMEOUT_S, config=SETTINGS) as cluster:
        served = tuple(name for name in groups if GROUPS[name] or any(name in FOREIGN[kind] for kind in foreign))
        churn = Churn(cluster, seed, served, members, foreign_programs(foreign, directory))
        churn.run(seconds)
        return churn.counts


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=60, help="Duration of the churn")
    parser.add_argument("--members", type=int, default=20, help="Maximum number of members at a time")
    parser.add_argument("--seed", type=int, default=7)
    parser.add_argument("--groups", nargs="+", choices=list(GROUPS), default=list(GROUPS))
    parser.add_argument(
        "--foreign", nargs="+", choices=list(FOREIGN), default=[], help="Also use these non-Python clients"
    )
    options = parser.parse_args()
    if options.groups == ["streams"] and "streams" not in options.foreign:
        parser.error("A streams group needs --foreign streams")
    print(run(options.seconds, options.seed, tuple(options.groups), options.members, options.foreign))


if __name__ == "__main__":
    main()
