"""Churn: members of groups of every kind come, go and are killed, and so are the brokers that coordinate them.

    python -m tests.crash.churn --seconds 60 --members 20 --seed 7

The members are real clients, a process each (`churn_member.py`), on three brokers. What must hold all the time:

- in one epoch (or generation) no partition is given to two members. Classic members tell; of consumer and streams
  groups the coordinator's log does (`owners.py`). As in Apache Kafka epochs begin again when an empty group gets a
  member of the other protocol;
- what a group has committed does not go back;
- no record comes again to a share group after somebody was told that it is done with.

And when nobody comes or goes any more: every partition is one living member's, everything is read and committed, and
all records of a share group are done with. The seed chooses who does what and in which order; time is the machine's.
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
from tests.crash.owners import check_owners
from tests.interop.clients.shares import set_group_config
from tests.interop.java import java_command
from tests.interop.java_program import PROGRAMS
from tests.raw import Raw

ROOT = Path(__file__).parents[2]
GO = ROOT / "tests" / "interop" / "go"
PARTITIONS = 6
PATIENCE_S = 90.0
MOST_DELIVERIES = 5
GROUPS: dict[str, tuple[str, ...]] = {
    "eager": ("eager", "aiokafka"),
    "cooperative": ("cooperative",),
    "consumer": ("consumer",),
    "both": ("consumer", "aiokafka"),
    "share": ("share",),
    "streams": (),
}
"""Groups, and which clients they have. Only Kafka Streams is in streams groups."""
BOTH = "both"
"""Whose members speak either protocol."""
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
"""What Java's consumer, franz-go's and Kafka Streams are in each group. They come where they are asked for: all start
slowly."""
SETTINGS = {
    "group.consumer.session.timeout.ms": "6000",
    "group.share.session.timeout.ms": "6000",
    "group.streams.min.session.timeout.ms": "6000",
    "group.streams.session.timeout.ms": "6000",
    "group.share.record.lock.duration.ms": "15000",
}


PYTHON = (sys.executable, "-m", "tests.crash.churn_member")
Programs: TypeAlias = Mapping[str, Sequence[str]]
"""How foreign members are started, by their kind."""


def foreign_programs(kinds: Sequence[str], directory: str) -> Programs:
    """Those of these kinds, built where that is needed."""
    programs: dict[str, Sequence[str]] = {}
    for kind, program in (("java", "ChurnMember.java"), ("streams", "ChurnStreams.java")):
        if kind in kinds:
            programs[kind] = (*java_command(kafka_jars()), str(PROGRAMS / program))
    if "go" in kinds:
        programs["go"] = (f"{directory}/member",)
        subprocess.run(["go", "build", "-o", programs["go"][0], "."], cwd=GO, check=True)
    return programs


class Member:
    """One process, and what it has told."""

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
                self._group.hears(self, *json.loads(line))
            else:  # Java's log
                self.errors += line

    def kill(self) -> None:
        self._process.kill()
        self._end()

    def leave(self) -> None:
        """Begin to leave; `ends` waits for it."""
        assert self._process.stdin is not None
        self._process.stdin.close()

    def ends(self) -> None:
        code = self._process.wait(PATIENCE_S)
        self._end()
        assert code == 0, f"{self.kind} failed: {self.errors}"

    def _end(self) -> None:
        self._process.wait()
        self._listening.join()
        assert self._process.stderr is not None
        if not self._process.stderr.closed:
            self.errors = (self.errors + self._process.stderr.read())[-2000:]
        with self._process:
            pass  # closes its streams

    @property
    def is_alive(self) -> bool:
        return self._process.poll() is None


@dataclass
class Group:
    """One group: what its members have told, and what is wrong with that."""

    name: str
    topic: str
    members: list[Member] = field(default_factory=list)
    leaving: list[Member] = field(default_factory=list)
    wrong: list[str] = field(default_factory=list)
    owners: dict[tuple[int, int], Member] = field(default_factory=dict)
    """By epoch and partition."""
    committed: dict[tuple[str, int], int] = field(default_factory=dict)
    done: dict[str, int] = field(default_factory=dict)
    """Records of a share group that were accepted, with the number of that delivery."""
    taken: set[str] = field(default_factory=set)
    """Records of a share group that somebody got."""
    last: set[str] = field(default_factory=set)
    """Those that were delivered as often as they may be."""
    lock: threading.Lock = field(default_factory=threading.Lock)

    def hears(self, member: Member, what: str, *told: object) -> None:
        """One line of a member."""
        with self.lock:
            getattr(self, f"_{what}")(member, *told)

    def _owns(self, member: Member, epoch: int, gained: list[int], owned: list[int]) -> None:
        has_more = not set(owned) <= set(member.owned)
        member.owned = owned
        if has_more and self._may_have_been_empty(member):
            self.owners.clear()
        for partition in gained:
            other = self.owners.setdefault((epoch, partition), member)
            if other is not member:
                both = f"{other.kind}'s and {member.kind}'s"
                self.wrong.append(f"{self.name}: partition {partition} is two members', {both}, in epoch {epoch}")

    def _may_have_been_empty(self, comes: Member) -> bool:
        """Whether the group's epochs may have begun again: nobody else who stays has anything."""
        return self.name == BOTH and not any(member.owned for member in self.members if member is not comes)

    def _took(self, _: Member, records: list[tuple[str, int]]) -> None:
        for value, deliveries in records:
            self.taken.add(value)
            if deliveries > self.done.get(value, deliveries):
                self.wrong.append(f"{self.name}: record {value} came again after it was done with")
            if deliveries >= MOST_DELIVERIES:
                self.last.add(value)

    def _confirmed(self, _: Member, records: list[tuple[str, int]]) -> None:
        self.done.update(records)

    def look(self, kafka: Kafka, patience_s: float = 0.0) -> None:
        """What is committed now; it may seem to have gone back for so long."""
        offsets, began = kafka.committed(self.name), time.monotonic()
        while time.monotonic() - began < patience_s and any(
            offset < self.committed.get(place, 0) for place, offset in offsets.items()
        ):
            time.sleep(0.05)
            offsets = kafka.committed(self.name)
        for place, offset in offsets.items():
            if offset < self.committed.get(place, 0):
                self.wrong.append(f"{self.name}: {place} went back from {self.committed[place]} to {offset}")
            self.committed[place] = offset

    def is_settled(self, kafka: Kafka, produced: int) -> bool:
        """Whether all is read, and every partition one member's."""
        if self.name == "share":
            return len(self.done.keys() | self.last) == produced
        self.look(kafka)
        owned = sorted(partition for member in self.members for partition in member.owned)
        return owned == list(range(PARTITIONS)) and sum(self.committed.values()) == produced

    def is_done_with(self, server: str, produced: int) -> bool:
        """Whether a share group's coordinator says so: who accepts a record may be killed, or its leader go, before it
        is told."""
        if self.name != "share" or len(self.taken) < produced:
            return False
        with Raw(server, PATIENCE_S) as raw:
            coordinator = raw.ask(FindCoordinatorRequest(key=self.name), 2)
        with Raw(f"{coordinator.host}:{coordinator.port}", PATIENCE_S) as raw:
            asked = DescribeShareGroupOffsetsRequest.Group(group_id=self.name, topics=None)
            (found,) = raw.ask(DescribeShareGroupOffsetsRequest(groups=[asked]), 1).groups
        partitions = [partition for topic in found.topics for partition in topic.partitions]
        return len(partitions) == PARTITIONS and all(partition.lag == 0 for partition in partitions)


class Churn:
    """A run: who comes and goes, and which broker dies."""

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
        """Churn for so long, then let them settle. Raises AssertionError with all that was wrong."""
        wrong: list[str] = []
        try:
            for group in self.groups:
                for _ in range(2):
                    self._join(group)
            ends = time.monotonic() + seconds
            while time.monotonic() < ends:
                self._produce()
                self._step()
                time.sleep(self._random.uniform(0, 1))
            self._produce()
            wrong = self._settle() + self._owned_twice()
        finally:
            for group in self.groups:
                for member in group.members + group.leaving:
                    member.kill()
        assert not wrong, "\n".join(wrong)

    def _wrong(self) -> list[str]:
        wrong = [what for group in self.groups for what in group.wrong]
        for group in self.groups:
            for member in group.members:
                if not member.is_alive:
                    member.kill()
                    wrong.append(f"{group.name}: a member of kind {member.kind} has failed: {member.errors}")
        return wrong

    def _produce(self) -> None:
        for group in self.groups:
            self._kafka.produce(group.topic, *[str(self._produced + n) for n in range(20)])
        self._produced += 20

    def _step(self) -> None:
        group = self._random.choice(self.groups)
        may: list[Callable[[Group], None]] = [self._kill_coordinator]
        if sum(len(each.members) for each in self.groups) < self._most:
            may += [self._join] * 4
        if len(group.members) > 1:
            may += [self._leave, self._leave, self._crash]
        act = self._random.choice(may)
        name = act.__name__.strip("_")
        self.counts[name] = self.counts.get(name, 0) + 1
        act(group)
        if group.name != "share":
            group.look(self._kafka)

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
        leaving = self._out_of(group)
        group.leaving.append(leaving)
        leaving.leave()

    def _crash(self, group: Group) -> None:
        self._out_of(group).kill()

    def _out_of(self, group: Group) -> Member:
        return group.members.pop(self._random.randrange(len(group.members)))

    def _kill_coordinator(self, group: Group) -> None:
        for broker in self._cluster.brokers.values():
            broker.wait_ready()  # one at a time: two of three must be there
        with Raw(self._cluster.bootstrap_servers.split(",")[0], PATIENCE_S) as raw:
            node = raw.ask(FindCoordinatorRequest(key=group.name), 2).node_id
        if node in self._cluster.brokers:
            self._cluster.brokers[node].kill()
            self._cluster.brokers[node].start()

    def _settle(self) -> list[str]:
        """Wait until all have, and let everybody leave; what was wrong until then."""
        deadline = time.monotonic() + PATIENCE_S
        waiting = list(self.groups)
        server = self._cluster.bootstrap_servers.split(",")[0]
        while waiting:
            if wrong := self._wrong():
                return wrong
            waiting = [
                group
                for group in waiting
                if not group.is_settled(self._kafka, self._produced) and not group.is_done_with(server, self._produced)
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
                member.ends()
        return [what for group in self.groups for what in group.wrong]

    def _owned_twice(self) -> list[str]:
        """What the coordinators have written of consumer and streams groups, and what is wrong with that."""
        log = (decode(record.key or b"", record.value) for record in self._kafka.consume("__consumer_offsets"))
        return check_owners(record for record in log if record is not None)


def run(
    seconds: float,
    seed: int,
    groups: tuple[str, ...] = tuple(GROUPS),
    members: int = 20,
    foreign: Sequence[str] = (),
) -> dict[str, int]:
    """A whole run on brokers of its own; how often what happened."""
    with TemporaryDirectory() as directory, Cluster(3, timeout_s=PATIENCE_S, config=SETTINGS) as cluster:
        served = tuple(name for name in groups if GROUPS[name] or any(name in FOREIGN[kind] for kind in foreign))
        churn = Churn(cluster, seed, served, members, foreign_programs(foreign, directory))
        churn.run(seconds)
        return churn.counts


def main() -> None:
    """Run as the arguments say."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=60, help="how long members come and go")
    parser.add_argument("--members", type=int, default=20, help="at most so many at a time")
    parser.add_argument("--seed", type=int, default=7)
    parser.add_argument("--groups", nargs="+", choices=list(GROUPS), default=list(GROUPS))
    parser.add_argument("--foreign", nargs="+", choices=list(FOREIGN), default=[], help="other languages' clients, too")
    options = parser.parse_args()
    if options.groups == ["streams"] and "streams" not in options.foreign:
        parser.error("a streams group has members with --foreign streams only")
    print(run(options.seconds, options.seed, tuple(options.groups), options.members, options.foreign))


if __name__ == "__main__":
    main()
